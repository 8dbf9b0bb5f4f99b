//! The protocol level that each registry command needs.
//!
//! An older process stops at a command or variant that it does not know. It drops an unknown field without a word,
//! and would then ignore a restriction. So this file names every variant and field, and has neither `..` nor a
//! catch-all arm: an addition does not compile until it has a level.

use serde_json::Value;

use super::limits::is_default;
use super::resource::{has_bucket_mode, has_directory_kind};
use super::{
    ASSOCIATION_OWNER, Access, AccountChange, AccountLogins, AssociationChange, Author, ConfigurationChange,
    ConsoleRole, Edit, FileRights, GroupChange, Invitation, Issuer, IssuerId, Limits, LimitsChange,
    LoginChange, MoveCommand, NamedOperator, NewAccount, NewUser, ProviderIdentity, RegistryCommand,
    ReplicaCommand, ReplicaMove, Replication, Resource, ResourceChange, ResourceKind, Restrictions, Row,
    Scope, Scopes, SshKey, UserChange, Webhook, WebhookChange,
};
use crate::cluster_version::Level;

/// Level of what may be sent to every process.
const ANY: Level = Level::V0_2;
/// Keys in the JSON settings of resources that 0.4 has introduced.
///
/// They are stored only while they are in use.
const SETTINGS_OF_V0_4: &[&str] = &[
    "alertAfterSeconds",
    "startWith",
    "allowSigningKeys",
    "failIfEmpty",
    "oldAlgorithms",
    "sincePrevious",
    "holidays",
    "ignoreUploader",
];
/// Keys that 0.5 has introduced.
const SETTINGS_OF_V0_5: &[&str] = &[
    "association",
    "everyVersion",
    "protects",
    "refreshSeconds",
    "serverSideEncryption",
];
/// Keys that 0.6 has introduced. An older node would delete the past.
const SETTINGS_OF_V0_6: &[&str] = &["keepDays", "usesBrainpool"];
/// Event types that 0.5 has introduced. An older node cannot run a webhook that lists one.
const EVENT_TYPES_OF_V0_5: &[&str] = &["flow.decided", "flow.superseded", "job.reminder"];

/// Returns the highest level of the fields of a struct, all of which must be listed.
///
/// The fields before the semicolon are closed: they go to every process. Each later one has its level, as in
/// `folders => if_set(folders, Level::V0_4)`.
macro_rules! level_of_fields {
    ($value:expr, $type:ident { $($old:ident),* $(; $($field:ident => $level:expr),+ $(,)?)? }) => {{
        let $type { $($old: _,)* $($($field,)+)? } = $value;
        ANY $($(.max($level))+)?
    }};
}

impl RegistryCommand {
    /// Returns the level that each process needs before the command may be proposed.
    ///
    /// The author of [`RegistryCommand::Audited`] does not count: the proposer removes it for 0.2.0.
    #[must_use]
    #[rustfmt::skip]
    pub fn min_level(&self) -> Level {
        match self {
            Self::CreateAssociation { key: _, name: _, node: _, created_at: _, created_by: _ }
            | Self::UpdateAssociation { key: _, name: _, enabled: _ }
            | Self::RetireAssociation { key: _ }
            | Self::DeleteAssociation { key: _ }
            | Self::Place { key: _, node: _, from: _ }
            | Self::DeleteUser { association: _, access_key: _ }
            | Self::ReplacePasswordHash { association: _, id: _, old: _, new: _ }
            | Self::DeleteAccount { association: _, id: _ }
            | Self::DeleteWebhook { association: _, id: _ }
            | Self::DeleteResource { association: _, id: _ }
            | Self::Compare { node: _ }
            | Self::SetOperator { sha256: _ }
            | Self::DeleteOperator { name: _ }
            | Self::PublishKey { key: _, now_s: _ }
            | Self::ForgetKeys { now_s: _, token_s: _ }
            | Self::Announce { node: _, relay: _, public_url: _ }
            | Self::Drain { node: _, drained: _ } => ANY,

            Self::UseCode { association: _, id: _, code: _ }
            | Self::NameNode { node: _, name: _ }
            | Self::RemoveNode { node: _ }
            | Self::SetReplication(Replication { replicas: _, replace_after_s: _, min_in_sync: _ })
            | Self::ForgetAudit { until: _ }
            | Self::AnnounceSecretsKeys { node: _, ids: _ }
            | Self::ChooseSecretsKey { expected: _, choice: _ }
            | Self::Reseal { texts: _ } => Level::V0_3,

            Self::NoteLogins { logins: _ } => Level::V0_4,
            Self::RaiseVersion { level } => Level::V0_4.max(*level),
            Self::RaiseEpoch { epoch: _ } => Level::V0_5,

            Self::ChangeAssociation { key: _, change } => of_association_change(change),
            Self::Move { key: _, command } => of_move(command),
            Self::CreateUser { association: _, user } => of_user(user),
            Self::UpdateUser { association: _, access_key: _, change } => of_user_change(change),
            Self::CreateAccount { association: _, account } => of_account(account),
            Self::UpdateAccount { association: _, id: _, change } => of_account_change(change),
            Self::CreateWebhook { webhook } => of_webhook(webhook),
            Self::UpdateWebhook { association: _, id: _, change } => of_webhook_change(change),
            Self::CreateResource { resource } => of_resource(resource),
            Self::UpdateResource { association: _, id: _, change } => of_resource_change(change),
            Self::CreateOperator { operator } => of_operator(operator),
            Self::ChangeGroup { id: _, change } => of_group_change(change),
            Self::TakeOver { node: _, rows, is_all: _, if_empty: _ } => of_rows(rows),
            Self::Audited { author, command } => of_author(author).max(command.min_level()),
            Self::Configure(change) => of_configuration(change),
        }
    }

    /// Returns true if the cluster version may rise for this command: a client has asked for it.
    ///
    /// What the server does by itself must not end the possibility to roll back.
    #[must_use]
    pub fn may_raise_version(&self) -> bool {
        let is_client = |author: &Author| author.actor != "system";
        match self {
            Self::RaiseVersion { .. } => true,
            Self::Audited { author, .. } => is_client(author),
            Self::Configure(change) => is_client(&change.author),
            _ => false,
        }
    }
}

/// Returns the level of a field that JSON omits while it has its default.
fn if_set<T: Default + PartialEq>(value: &T, level: Level) -> Level {
    if is_default(value) { ANY } else { level }
}

/// Returns the level of the change of a flag that is off by default.
///
/// Below that level no row has the flag, so a process that drops `false` from the command computes the same row.
fn if_turned_on(change: Option<bool>, level: Level) -> Level {
    if_set(&change.unwrap_or(false), level)
}

fn highest(levels: impl Iterator<Item = Level>) -> Level {
    levels.max().unwrap_or(ANY)
}

fn of_association_change(change: &AssociationChange) -> Level {
    level_of_fields!(change, AssociationChange {
        name, enabled, handle, bare_names, cors_origins, bin_days, keep_replaced, forbids_sharing, history_days,
        history_max_bytes;
        min_password_length => if_set(&min_password_length.apply_to(None), Level::V0_4),
        limits => of_limits_change(limits),
    })
}

fn of_limits(limits: &Limits) -> Level {
    level_of_fields! { limits, Limits {
        max_bytes, max_files, max_sessions, allowed_networks, upload_bytes_per_second, download_bytes_per_second
    }}
}

fn of_limits_change(change: &LimitsChange) -> Level {
    level_of_fields! { change, LimitsChange {
        max_bytes, max_files, max_sessions, allowed_networks, upload_bytes_per_second, download_bytes_per_second
    }}
}

fn of_user(user: &NewUser) -> Level {
    level_of_fields!(user, NewUser {
        access_key, secret_hash, root, description, expires_at, created_at, created_by;
        scopes => of_scopes(*scopes),
        guards => if_set(guards, Level::V0_4),
    })
}

fn of_user_change(change: &UserChange) -> Level {
    level_of_fields!(change, UserChange {
        secret_hash, root, description, enabled, expires_at;
        scopes => scopes.map_or(ANY, of_scopes),
        guards => if_set(guards, Level::V0_4),
    })
}

#[rustfmt::skip]
fn of_scopes(scopes: Scopes) -> Level {
    highest(scopes.iter().map(|scope| match scope {
        Scope::FileCreate | Scope::FileRead | Scope::FileList | Scope::FileRename | Scope::FileDelete
        | Scope::AccountCreate | Scope::AccountGet | Scope::AccountList | Scope::AccountUpdate
        | Scope::AccountDelete | Scope::Edge | Scope::EventRead | Scope::WebhookManage | Scope::LinkCreate
        | Scope::TargetManage | Scope::MirrorManage | Scope::RetentionManage | Scope::ShareManage => ANY,
        Scope::HistoryRead | Scope::ExpectationManage | Scope::FlowManage | Scope::KeyManage
        | Scope::UserManage | Scope::BrandManage => Level::V0_3,
    }))
}

fn of_account(account: &NewAccount) -> Level {
    level_of_fields!(account, NewAccount {
        chroot, password_hash, description, enabled, publish_unconfirmed, created_at, created_by;
        username => of_username(username),
        file_rights => if_set(file_rights, Level::V0_4),
        create_parents => if_set(create_parents, Level::V0_4),
        allow_sha1 => if_set(allow_sha1, Level::V0_4),
        convert_ascii => if_set(convert_ascii, Level::V0_4),
        trust_close_notify => if_set(trust_close_notify, Level::V0_6),
        access => of_access(*access),
        rsa_key => rsa_key.as_deref().map_or(ANY, of_ssh_keys),
        limits => of_limits(limits),
        restrictions => of_restrictions(restrictions),
        logins => of_logins(logins),
        role_revision => if_set(role_revision, Level::V0_6),
    })
}

fn of_account_change(change: &AccountChange) -> Level {
    level_of_fields!(change, AccountChange {
        chroot, password_hash, description, enabled, publish_unconfirmed;
        username => username.as_deref().map_or(ANY, of_username),
        file_rights => if_set(&FileRights::default().with(file_rights, None), Level::V0_4),
        create_parents => if_turned_on(*create_parents, Level::V0_4),
        allow_sha1 => if_turned_on(*allow_sha1, Level::V0_4),
        convert_ascii => if_turned_on(*convert_ascii, Level::V0_4),
        trust_close_notify => if_set(trust_close_notify, Level::V0_6),
        access => access.map_or(ANY, of_access),
        rsa_key => match rsa_key {
            Edit::Set(keys) => of_ssh_keys(keys),
            Edit::Keep | Edit::Clear => ANY,
        },
        limits => of_limits_change(limits),
        // Below its level no row has a restriction, so a process may drop the removal of one.
        restrictions => of_restrictions(&Restrictions::default().with(restrictions)),
        logins => highest(logins.iter().map(of_login_change)),
    })
}

fn of_username(name: &str) -> Level {
    if_set(&name.contains('@'), Level::V0_4)
}

fn of_owner(created_by: &str) -> Level {
    if_set(&(created_by == ASSOCIATION_OWNER), Level::V0_4)
}

fn of_identity(identity: &ProviderIdentity) -> Level {
    Level::V0_3.max(level_of_fields!(identity, ProviderIdentity {
        provider, issuer, subject, confirmed_at;
        groups => if_set(groups, Level::V0_4),
        directory_name => if_set(directory_name, Level::V0_4),
        granted => if_set(granted, Level::V0_4),
    }))
}

fn of_restrictions(restrictions: &Restrictions) -> Level {
    level_of_fields!(restrictions, Restrictions {
        ;
        expires_at => if_set(expires_at, Level::V0_4),
        protocols => if_set(protocols, Level::V0_4),
        allowed_names => if_set(allowed_names, Level::V0_4),
        denied_names => if_set(denied_names, Level::V0_4),
        strict_names => if_set(strict_names, Level::V0_4),
        forbids_sharing => if_set(forbids_sharing, Level::V0_5),
        forbids_purging => if_set(forbids_purging, Level::V0_5),
        require_key_and_password => if_set(require_key_and_password, Level::V0_4),
    })
}

fn of_access(access: Access) -> Level {
    match access {
        Access::ReadOnly | Access::ReadWrite | Access::WriteOnly => ANY,
    }
}

fn of_ssh_keys(keys: &str) -> Level {
    let has_authority = keys.lines().any(|line| SshKey::authority_in(line).is_some());
    let has_large_curve = keys.lines().any(SshKey::has_large_curve);
    if_set(&has_authority, Level::V0_3).max(if_set(&has_large_curve, Level::V0_4))
}

fn of_logins(logins: &AccountLogins) -> Level {
    level_of_fields!(logins, AccountLogins {
        ;
        scopes => if_set(scopes, Level::V0_3).max(of_scopes(*scopes)),
        self_service => if_set(self_service, Level::V0_3),
        require_totp => if_set(require_totp, Level::V0_3),
        totp => if_set(totp, Level::V0_3),
        app_passwords => if_set(app_passwords, Level::V0_3),
        identity => identity.as_deref().map_or(ANY, of_identity),
        email => if_set(email, Level::V0_4),
        must_change_password => if_set(must_change_password, Level::V0_4),
        invitation => invitation.as_deref().map_or(ANY, of_invitation),
        membership => if_set(membership, Level::V0_6),
    })
}

fn of_invitation(invitation: &Invitation) -> Level {
    Level::V0_5.max(level_of_fields!(invitation, Invitation {
        id, created_at, expires_at;
        issuer => issuer.as_ref().map_or(ANY, |Issuer { id, name: _ }| match id {
            IssuerId::Account(_) | IssuerId::User(_) | IssuerId::Operator(_) => Level::V0_5,
        }),
    }))
}

fn of_login_change(change: &LoginChange) -> Level {
    match change {
        LoginChange::Scopes(scopes) => Level::V0_3.max(of_scopes(*scopes)),
        LoginChange::ExpectVersion(_)
        | LoginChange::SelfService(_)
        | LoginChange::RequireTotp(_)
        | LoginChange::Totp(_)
        | LoginChange::AddPassword(_)
        | LoginChange::RemovePassword(_)
        | LoginChange::Confirm(_, _) => Level::V0_3,
        LoginChange::Identity(_) | LoginChange::Email(_) | LoginChange::MustChangePassword(_) => Level::V0_4,
        LoginChange::Invite { invitation, email: _ } => of_invitation(invitation),
        LoginChange::UseInvitation(_) | LoginChange::WithdrawInvitation => Level::V0_5,
        LoginChange::Membership(_) => Level::V0_6,
    }
}

fn of_webhook(webhook: &Webhook) -> Level {
    level_of_fields! { webhook, Webhook {
        association, id, url, paths, exclude, description, ordered, checksum, link_url, format,
        digest_seconds, enabled, disabled_reason, root, created_at, begin, secrets;
        types => of_event_types(types),
        created_by => of_owner(created_by),
    }}
}

fn of_webhook_change(change: &WebhookChange) -> Level {
    level_of_fields! { change, WebhookChange {
        url, paths, exclude, description, ordered, checksum, link_url, format, digest_seconds, enabled,
        disabled_reason, secrets, expected_secret, root;
        types => types.as_deref().map_or(ANY, of_event_types),
        created_by => created_by.as_deref().map_or(ANY, of_owner),
    }}
}

fn of_event_types(types: &[String]) -> Level {
    let is_new = |name: &String| EVENT_TYPES_OF_V0_5.contains(&name.as_str());
    if_set(&types.iter().any(is_new), Level::V0_5)
}

fn of_resource(resource: &Resource) -> Level {
    // An account or an operator may be called like the owner that stands for the association.
    let has_free_name = resource.account.is_some() || resource.association.is_nil();
    level_of_fields!(resource, Resource {
        association, id, sealed, uses, enabled, disabled_reason, root, account, created_at, revision;
        created_by => if has_free_name { ANY } else { of_owner(created_by) },
        settings => of_settings(settings),
        kind => match kind {
            ResourceKind::Target | ResourceKind::Mirror | ResourceKind::Retention | ResourceKind::Share => ANY,
            ResourceKind::Expectation | ResourceKind::Flow | ResourceKind::Key | ResourceKind::Provider
            | ResourceKind::Brand => Level::V0_3,
            ResourceKind::Role => Level::V0_6,
        },
    })
}

fn of_resource_change(change: &ResourceChange) -> Level {
    level_of_fields!(change, ResourceChange {
        sealed, uses, enabled, disabled_reason, root, expected_revision;
        created_by => created_by.as_deref().map_or(ANY, of_owner),
        settings => settings.as_deref().map_or(ANY, of_settings),
    })
}

/// Returns the level of settings in compact JSON. A quote inside a text is escaped, so only keys match.
fn of_settings(settings: &str) -> Level {
    let has_key = |key: &&str| settings.contains(&format!("\"{key}\":"));
    if_set(&SETTINGS_OF_V0_4.iter().any(has_key), Level::V0_4)
        .max(if_set(&SETTINGS_OF_V0_5.iter().any(has_key), Level::V0_5))
        .max(if_set(&SETTINGS_OF_V0_6.iter().any(has_key), Level::V0_6))
        .max(if_set(&has_bucket_mode(settings), Level::V0_5))
        .max(if_set(&has_directory_kind(settings), Level::V0_6))
        .max(of_steps_and_keys(settings))
}

/// Returns the level of steps, markers, rules and key purposes, whose JSON keys have older uses too.
fn of_steps_and_keys(settings: &str) -> Level {
    let settings: Value = serde_json::from_str(settings).unwrap_or_default();
    let items = |field: &str| {
        let list = settings.get(field).and_then(Value::as_array);
        list.into_iter().flatten()
    };
    let is_new_step = |step: &Value| match step.get("kind").and_then(Value::as_str) {
        Some("sign" | "verify") => true,
        Some("unzip") => step.get("keys").is_some(),
        _ => false,
    };
    let has_variable = |pointer: &&str| {
        let marker = settings
            .pointer(pointer)
            .and_then(Value::as_str)
            .unwrap_or_default();
        marker.starts_with("{stem}") || marker.starts_with("{name}")
    };
    let is_new = ["/from/marker", "/to/marker"].iter().any(has_variable)
        || items("steps").any(is_new_step)
        || items("purposes").any(|purpose| purpose == "unzip");
    if_set(&is_new, Level::V0_4).max(highest(items("rules").map(of_rule)))
}

/// Returns the level of a provider's rule.
fn of_rule(rule: &Value) -> Level {
    let keys = rule.as_object().into_iter().flat_map(|rule| rule.keys());
    highest(keys.map(|key| match key.as_str() {
        // Only rules of the console have no `chroot` beside their `role`.
        "role" => if_set(&rule.get("chroot").is_some(), Level::V0_6),
        "group" | "accessRights" | "chroot" | "scopes" => ANY,
        "rights" | "folders" | "maxBytes" | "maxFiles" | "maxSessions" | "allowedNetworks" => Level::V0_4,
        "uploadBytesPerSecond" | "downloadBytesPerSecond" => Level::V0_4,
        _ => Level::V0_6,
    }))
}

fn of_operator(operator: &NamedOperator) -> Level {
    level_of_fields!(operator, NamedOperator {
        name, token_sha256, created_at, created_by;
        role => match role {
            ConsoleRole::Operator => ANY,
            ConsoleRole::Viewer => Level::V0_3,
        },
    })
}

fn of_author(author: &Author) -> Level {
    level_of_fields! { author, Author { time_ms, protocol, actor, name, address, request_id } }
}

fn of_configuration(change: &ConfigurationChange) -> Level {
    Level::V0_3.max(level_of_fields!(change, ConfigurationChange {
        association, name, expected_revision, result;
        author => of_author(author),
        commands => highest(commands.iter().map(RegistryCommand::min_level)),
    }))
}

#[rustfmt::skip]
fn of_move(command: &MoveCommand) -> Level {
    match command {
        MoveCommand::Begin { to: _, interrupts: _ }
        | MoveCommand::Advance { version: _, phase: _, obstacle: _ }
        | MoveCommand::Finish(_)
        | MoveCommand::Return(_)
        | MoveCommand::Reclaim { node: _, generation: _ }
        | MoveCommand::Confirm => Level::V0_3,
    }
}

#[rustfmt::skip]
fn of_group_change(change: &GroupChange) -> Level {
    match change {
        GroupChange::AddReplica(_) | GroupChange::RemoveReplica(_) | GroupChange::ForcePrimary(_) => Level::V0_3,
        GroupChange::MoveReplica(ReplicaMove { from: _, to: _ }) => Level::V0_4,
        GroupChange::Replica { node: _, version: _, command } => match command {
            ReplicaCommand::BecomePrimary { replica: _, start: _ }
            | ReplicaCommand::TransferPrimary { to: _, has_lost: _ }
            | ReplicaCommand::AddInSync { node: _, replica: _ }
            | ReplicaCommand::RemoveInSync(_)
            | ReplicaCommand::AddLearner(_)
            | ReplicaCommand::Drop(_)
            | ReplicaCommand::Report(_) => Level::V0_3,
        },
    }
}

/// Returns the cluster version of the registry that the rows come from. None of its rows is above that.
fn of_rows(rows: &[Row]) -> Level {
    highest(rows.iter().filter_map(|row| match row {
        Row::ClusterVersion(level) => Some(*level),
        _ => None,
    }))
}
