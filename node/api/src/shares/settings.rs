//! Share links as a kind of resource.

use filegrid_auth::limits::PASSWORD_MAX_BYTES;
use filegrid_auth::{Principal, RegistryWriter, Scope};
use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Resource, ResourceKind, Scopes};
use filegrid_files::{ShareSettings, ShareStatus, UserFiles};
use filegrid_http::exchange::Exchange;
use filegrid_tree::{AssociationId, TreePath};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Api;
use crate::request::body;
use crate::resources::{
    Fields, ResourceRequest, ResourceSettings, SettingsContext, settings_of, write_fields,
};

/// Fields of responses that requests may have, and that are ignored there.
const COMPUTED_FIELDS: [&str; 2] = ["url", "hasPassword"];
/// Fields with a number, which clients may send as text.
const NUMBER_FIELDS: [&str; 4] = ["expiresAt", "maxDownloads", "maxUploads", "maxBytes"];

/// Password of a share link. The registry gets its hash.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ShareCredentials {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) password: Option<String>,
}

/// Fields of a share link in a response, besides those of all resources.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ShareJson {
    /// Null if the caller lacks a right that the link gives.
    url: Option<String>,
    has_password: bool,
    /// Present paths of the entries.
    paths: Vec<String>,
    status: ShareStatus,
}

impl ResourceSettings for ShareSettings {
    type Credentials = ShareCredentials;

    const KIND: ResourceKind = ResourceKind::Share;
    const PATH: &'static str = "/shares";
    const SCOPE: Scope = Scope::ShareManage;
    const HAS_SUCCESSORS: bool = false;
    const IS_CONFIGURABLE: bool = false;

    /// Reads the numbers, and hashes the password.
    async fn prepare(
        registrar: &RegistryWriter,
        association: AssociationId,
        request: &mut ResourceRequest,
    ) -> Result<(), Error> {
        request
            .settings
            .retain(|name, _| !COMPUTED_FIELDS.contains(&name.as_str()));
        for name in NUMBER_FIELDS {
            if let Some(value) = request.settings.get_mut(name) {
                let refused =
                    |_| Error::BadRequest(format!("{name}: expected a whole number from 0 on, or null"));
                let number = body::optional_number(value.take()).map_err(refused)?;
                let max = if name == "expiresAt" {
                    i64::MAX.unsigned_abs()
                } else {
                    u64::MAX
                };
                *value = number.map(|number| number.min(max)).into();
            }
        }
        let password = match request.credentials.get("password").cloned() {
            None | Some(Value::Null) => return Ok(()),
            Some(Value::String(text)) if (1..=PASSWORD_MAX_BYTES).contains(&text.len()) => text,
            Some(_) => {
                return Err(Error::BadRequest(format!(
                    "password: expected a text of 1 to {PASSWORD_MAX_BYTES} bytes, or null for none"
                )));
            }
        };
        let hash = registrar.hash(association, password).await?;
        request.credentials.insert("password".to_owned(), hash.into());
        Ok(())
    }

    /// Ignores `paths` that a client sends back: others may have the names of deleted entries by now.
    fn drop_unchanged(
        files: &UserFiles,
        share: &Resource,
        request: &mut ResourceRequest,
    ) -> Result<(), Error> {
        let (paths, _) = files.describe_share(share)?;
        if request.settings.get("paths") == Some(&paths.into()) {
            request.settings.remove("paths");
        }
        // The paths in the registry may name other entries than the link has.
        request.is_redirect = request.settings.contains_key("paths");
        Ok(())
    }

    /// Stores tree paths for an account with folders, so that a link ends when its folder is redirected.
    fn resolve_paths(
        caller: &Principal,
        share: &mut Resource,
        request: &mut ResourceRequest,
    ) -> Result<(), Error> {
        let has_folders = caller.view.as_ref().is_some_and(|view| view.has_folders());
        let Some(Value::Array(texts)) = request.settings.get_mut("paths").filter(|_| has_folders) else {
            return Ok(());
        };
        let refused = |detail: &str| Error::BadRequest(format!("paths: {detail}"));
        let paths = texts.iter().map(|text| {
            let named = TreePath::parse(text.as_str().ok_or_else(|| refused("expected texts"))?);
            let named = named.map_err(|error| refused(&error.to_string()))?;
            caller
                .locate(&named)
                .ok_or_else(|| refused("there is no such file"))
        });
        let (paths, mut root) = (
            paths.collect::<Result<Vec<_>, _>>()?,
            TreePath::from_walk(&share.root),
        );
        let is_new = share.settings == "{}";
        // A root is no entry, and a link to it would not end with its deletion.
        let is_below = |root: &TreePath, path: &TreePath| {
            path.starts_with(root) && (path != root || *path == caller.root)
        };
        while is_new && !root.is_root() && !paths.iter().all(|path| is_below(&root, path)) {
            root = root.parent().unwrap_or_default();
        }
        let below = paths
            .iter()
            .map(|path| Some(path.strip_prefix(&root)?.to_string().into()));
        *texts = below
            .collect::<Option<_>>()
            .ok_or_else(|| refused("a path is in another folder; create a new link for it"))?;
        share.root = root.to_string();
        Ok(())
    }

    fn check_caller(&self, _: &Registry, caller: &Principal, share: &Resource) -> Result<(), Error> {
        let (root, scopes) = (TreePath::from_walk(&share.root), Scopes::of(self.scopes()));
        let mut paths = self
            .paths
            .iter()
            .map(|text| root.join(&TreePath::from_walk(text)));
        if caller.view.is_some() && !paths.all(|path| caller.may_delegate(&path, scopes)) {
            return Err(Error::Forbidden(
                "paths: this account lacks a right there that the link would give".to_owned(),
            ));
        }
        Ok(())
    }

    fn complete(&mut self, now_ms: i64) {
        self.set_defaults(now_ms);
    }

    fn scopes(&self) -> &'static [Scope] {
        self.creator_scopes()
    }

    fn reaches_same(&self, old: &Self, has_new_password: bool) -> bool {
        self.paths == old.paths && self.access == old.access && !has_new_password
    }

    fn check(&self, context: &SettingsContext<'_, ShareCredentials>) -> Result<(), Error> {
        self.check_for(context.root)
    }

    async fn note_saved(files: &UserFiles, share: &Resource, fields: &[String]) -> Result<(), Error> {
        if fields.iter().any(|name| name == "paths") {
            files.bind_share(share).await?;
        }
        Ok(())
    }

    async fn forget(files: &UserFiles, share: &Resource) {
        if let Err(error) = files.forget_share(share.id).await {
            // The link is deleted all the same, and only its rows stay.
            tracing::debug!(share = %share.id, error = error.to_string(), "cannot forget the uses of a link");
        }
    }

    /// Returns the status too: it needs no engine, so a new link has one.
    fn computed_fields(
        api: &Api,
        exchange: &Exchange,
        principal: &Principal,
        share: &Resource,
    ) -> Result<Fields, Error> {
        let settings: Self = settings_of(share)?;
        // Whoever sees the URL can use it.
        let is_own = share.account.is_some() && share.account == principal.account;
        let has = |scope: &Scope| {
            (is_own && principal.scopes.has(*scope)) || principal.require_below(&share.root, *scope).is_ok()
        };
        let may_use = settings.scopes().iter().all(has)
            && (is_own || reaches_folders(&api.registrar.current(), principal, share, settings.scopes()));
        let url = may_use.then(|| api.share_url(&api.base_url(exchange)?, share));
        let url = url.transpose()?;
        let (paths, status) = exchange.files()?.describe_share(share)?;
        write_fields(&ShareJson {
            url,
            has_password: !share.sealed.is_empty(),
            paths,
            status,
        })
    }
}

/// Returns true if a caller has some scopes on all shared directories of the account that owns a link.
///
/// A link to a directory also serves the folders below it, whose paths can lie outside the root of the link.
fn reaches_folders(registry: &Registry, caller: &Principal, share: &Resource, scopes: &[Scope]) -> bool {
    let account = share
        .account
        .and_then(|id| registry.account(share.association, id));
    let folders = account.iter().flat_map(|account| &account.file_rights.folders);
    folders.filter_map(|folder| folder.path.as_deref()).all(|path| {
        crate::shown_root(caller, path).is_some()
            && scopes
                .iter()
                .all(|scope| caller.require_below(path, *scope).is_ok())
    })
}
