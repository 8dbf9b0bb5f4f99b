//! Resources that an API user or the operator may see and change.

use std::sync::Arc;

use filegrid_auth::{CreatedObject, Principal, RegistryWriter, Scope, Scopes, is_inside, resource_context};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{
    Author, FIRST_OPERATOR, ObjectId, Registry, RegistryCommand, Resource, ResourceChange, ResourceKind,
};
use filegrid_dav::limits::REQUEST_BODY_MAX_BYTES;
use filegrid_files::Gate;
use filegrid_flows::is_stopped_by_loss;
use filegrid_http::exchange::Exchange;
use filegrid_lifecycle::mirrors::{Mirrors, check_bucket_places};
use filegrid_steps::StepRunner;
use filegrid_tree::{AssociationId, TreePath};
use uuid::Uuid;

use super::json::{
    Fields, ResourceJson, ResourceRequest, change_settings, merge, parse_stored, read_fields, settings_of,
};
use super::kind::{ResourceSettings, SettingsContext};
use super::room::check_room;
use crate::control::{check_shared_uses, is_empty};
use crate::dependents::stays_with_association;
use crate::jobs::Job;
use crate::request::body;
use crate::response::to_json;
use crate::{internal, require_all, root_prefix, strip_root};

/// Resources that an API user or the operator may see and change.
pub(crate) struct ResourceAccess<'a> {
    registrar: &'a RegistryWriter,
    /// The API user; `None` for the operator.
    principal: Option<&'a Principal>,
    /// AccessKey of the API user, or name of the operator.
    name: &'a str,
    /// Runner of the node that serves an API user.
    pub(super) steps: Option<&'a StepRunner>,
    /// Files of that node.
    pub(super) gate: Option<&'a Gate>,
    /// Mirrors of that node.
    pub(super) mirrors: Option<&'a Mirrors>,
    /// True if the request accepts the effects of its change on them.
    pub(super) is_confirmed: bool,
    /// The registry with the roles of a configuration that is being applied.
    pub(super) planned: Option<&'a Registry>,
}

impl<'a> ResourceAccess<'a> {
    /// Returns the resources of an API user.
    pub(crate) fn of_user(registrar: &'a RegistryWriter, user: &'a Principal) -> Self {
        Self {
            principal: Some(user),
            ..Self::of_operator(registrar, &user.access_key)
        }
    }

    /// Returns the resources that all operators share, for the one with this name.
    pub(crate) fn of_operator(registrar: &'a RegistryWriter, name: &'a str) -> Self {
        Self {
            registrar,
            principal: None,
            name,
            steps: None,
            gate: None,
            mirrors: None,
            is_confirmed: false,
            planned: None,
        }
    }

    /// Returns the association whose resources may be changed; nil for those of the operator.
    fn association(&self) -> AssociationId {
        self.principal.map_or(AssociationId::NIL, |user| user.association)
    }

    /// Checks that the caller has the rights that a stored resource needs.
    fn require_for<S: ResourceSettings>(&self, resource: &Resource, settings: &S) -> Result<(), Error> {
        match self.principal {
            Some(user) if S::IS_JOB => user.require_for(&resource.into(), settings.scopes())?,
            _ => self.require(settings.scopes())?,
        }
        let granted = settings.granted_scopes(self.planned.unwrap_or(&self.registrar.current()), resource);
        self.principal
            .map_or(Ok(()), |user| user.require_grantable(granted))
    }

    /// Works like [`Self::require_for`] for new settings. An account's own share link checks its paths.
    fn require_for_new<S: ResourceSettings>(&self, resource: &Resource, settings: &S) -> Result<(), Error> {
        let Some(user) = self.principal else {
            return Ok(());
        };
        let registry = self.registrar.current();
        if resource.account.is_some() && self.is_creator(resource) {
            settings
                .scopes()
                .iter()
                .try_for_each(|scope| user.require_somewhere(*scope))?;
        } else if S::IS_JOB {
            let new = Resource {
                settings: serde_json::to_string(settings).map_err(internal)?,
                ..resource.clone()
            };
            let old = registry.resource(resource.association, resource.id);
            let old = old.map(|old| CreatedObject::from(&**old));
            let is_empty = |path: &TreePath| self.gate.is_some_and(|gate| is_empty(gate, user, path));
            user.require_for_new((old.as_ref(), &(&new).into()), settings.scopes(), &is_empty)?;
        } else {
            self.require_for(resource, settings)?;
        }
        settings.check_caller(self.planned.unwrap_or(&registry), user, resource)
    }

    fn require(&self, scopes: &[Scope]) -> Result<(), Error> {
        self.principal.map_or(Ok(()), |user| require_all(user, scopes))
    }

    /// Returns true if a resource has the kind of the route, and the caller may see it.
    pub(super) fn sees<S: ResourceSettings>(&self, resource: &Resource) -> bool {
        let is_visible = match self.principal {
            None => resource.association.is_nil(),
            Some(user) if resource.association.is_nil() => {
                !S::SHARED_FIELDS.is_empty() && resource.is_usable_by(user.association)
            }
            Some(user)
                if S::KIND == ResourceKind::Share
                    && !user.sees_all_shares()
                    && resource.account != user.account =>
            {
                false
            }
            // The link to a shared directory has a root above that of its account.
            Some(user)
                if user.view.is_some() && resource.account.is_some() && resource.account == user.account =>
            {
                true
            }
            Some(user) => user.sees(&resource.into()),
        };
        is_visible && resource.kind == S::KIND
    }

    /// Returns the resources of which the caller [sees](Self::sees) some, the oldest first.
    pub(super) fn candidates(&self, kind: ResourceKind) -> Vec<Arc<Resource>> {
        let registry = self.registrar.current();
        let own = registry.resources_of(self.association(), kind);
        let shared = self
            .principal
            .map(|_| registry.resources_of(AssociationId::NIL, kind));
        let all = own.chain(shared.into_iter().flatten());
        let mut found: Vec<_> = all.cloned().collect();
        found.sort_by_cached_key(|resource| (resource.created_at, resource.id));
        found
    }

    /// Returns a resource that the caller may see, or else [`Error::NotFound`].
    pub(crate) fn find<S: ResourceSettings>(&self, id: &str) -> Result<Arc<Resource>, Error> {
        let registry = self.registrar.current();
        let resource = Uuid::try_parse(id)
            .ok()
            .and_then(|id| registry.usable_resource(self.association(), id));
        resource
            .filter(|resource| self.sees::<S>(resource))
            .cloned()
            .ok_or_else(|| missing_resource::<S>(id))
    }

    /// Returns a resource that the caller may see and change.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], and [`Error::Forbidden`] for one that the operator shares with all associations.
    pub(crate) fn find_own<S: ResourceSettings>(&self, id: &str) -> Result<Arc<Resource>, Error> {
        let resource = self.find::<S>(id)?;
        if resource.association == self.association() {
            return Ok(resource);
        }
        let name = S::KIND.name();
        Err(Error::Forbidden(format!(
            "the {name} {id} belongs to the operator, who alone can change it"
        )))
    }

    /// Returns a resource that the caller may change or delete. That of another user needs its scopes.
    ///
    /// # Errors
    ///
    /// Those of [`Self::find_own`], and [`Error::Forbidden`], which names a scope.
    pub(super) fn find_changeable<S: ResourceSettings>(&self, id: &str) -> Result<Arc<Resource>, Error> {
        let resource = self.find_own::<S>(id)?;
        if !self.is_creator(&resource) {
            self.require_for(&resource, &settings_of::<S>(&resource)?)?;
        }
        // A target or key decides who receives the files of the jobs that use it.
        if let Some(user) = self.principal.filter(|user| user.view.is_some()) {
            let registry = self.registrar.current();
            let is_hidden = |job: Job<'_>| {
                matches!(job, Job::Resource(row) if row.uses.contains(&resource.id))
                    && !user.is_creator(job.object().created_by)
                    && !user.lists_paths_of(&job.object())
            };
            if Job::all(&registry, resource.association).any(is_hidden) {
                return Err(Error::Forbidden(format!(
                    "cannot change the {} {id}: a job uses it for files that you may not list",
                    S::KIND.name()
                )));
            }
        }
        Ok(resource)
    }

    /// Returns true if the caller has created a resource. Operators share theirs.
    fn is_creator(&self, resource: &Resource) -> bool {
        // An account can get another name.
        self.principal.is_none_or(|user| match resource.account {
            None => user.is_creator(&resource.created_by),
            account => account == user.account,
        })
    }

    /// Returns `created_by` and `account` of a resource of the caller.
    ///
    /// No command changes `account`, so a kind that others can take over has the account in its name.
    fn creator<S: ResourceSettings>(&self) -> (String, Option<u64>) {
        match self.principal {
            Some(user) if S::HAS_SUCCESSORS => (user.creator_name(), None),
            user => (self.name.to_owned(), user.and_then(|user| user.account)),
        }
    }

    /// Reads the body of a request that creates or changes a resource.
    pub(crate) async fn read_request<S: ResourceSettings>(
        &self,
        exchange: &mut Exchange,
    ) -> Result<ResourceRequest, Error> {
        let object = body::read_object(exchange, REQUEST_BODY_MAX_BYTES).await?;
        let mut request = ResourceRequest::parse::<S>(object)?;
        S::prepare(self.registrar, self.association(), &mut request).await?;
        Ok(request)
    }

    /// Creates a resource.
    ///
    /// # Errors
    ///
    /// If the settings are wrong, the caller lacks a scope, or the registry refuses the resource.
    pub(crate) async fn create<S: ResourceSettings>(
        &self,
        author: Author,
        request: ResourceRequest,
    ) -> Result<Resource, Error> {
        let mut resource = self.empty::<S>(Uuid::new_v4());
        self.apply::<S>(&mut resource, request)?;
        self.submit_creation(author, resource).await
    }

    pub(super) async fn submit_creation(
        &self,
        author: Author,
        resource: Resource,
    ) -> Result<Resource, Error> {
        let created = self
            .registrar
            .create_resource(author, resource.clone(), |others| {
                check_room(self.registrar, None, &resource, others)
            });
        created.await?;
        Ok(resource)
    }

    /// Returns a new resource of the caller, without settings.
    pub(super) fn empty<S: ResourceSettings>(&self, id: Uuid) -> Resource {
        let root = self.principal.map(|user| user.root.to_string());
        let (created_by, account) = self.creator::<S>();
        Resource {
            association: self.association(),
            id,
            kind: S::KIND,
            settings: "{}".to_owned(),
            sealed: String::new(),
            uses: Vec::new(),
            enabled: true,
            disabled_reason: String::new(),
            root: root.unwrap_or_else(|| "/".to_owned()),
            created_by,
            account,
            created_at: clock::now_ms(),
            revision: 1,
        }
    }

    /// Returns a resource as it is, and as a request would change it.
    ///
    /// # Errors
    ///
    /// See [`Self::find_changeable`] and [`Self::create`].
    pub(crate) fn prepare_update<S: ResourceSettings>(
        &self,
        id: &str,
        request: ResourceRequest,
    ) -> Result<(Arc<Resource>, Resource), Error> {
        let old = self.find_changeable::<S>(id)?;
        let mut new = (*old).clone();
        let (is_enabled, is_redirect) = (request.enabled == Some(true), request.is_redirect);
        self.apply::<S>(&mut new, request)?;
        self.settle_creator::<S>(&old, &mut new, is_enabled, is_redirect)?;
        Ok((old, new))
    }

    /// Makes the caller the creator of a changed resource, if it [takes it over](Self::takes_over).
    pub(super) fn settle_creator<S: ResourceSettings>(
        &self,
        old: &Resource,
        new: &mut Resource,
        is_enabled: bool,
        is_redirect: bool,
    ) -> Result<(), Error> {
        let stays = self
            .principal
            .is_some_and(|user| stays_with_association(&self.registrar.current(), user, &old.created_by));
        if !self.is_creator(old) && !stays && self.takes_over::<S>(old, new, is_enabled, is_redirect)? {
            let (created_by, account) = self.creator::<S>();
            if old.account != account {
                let name = S::KIND.name();
                return Err(Error::Conflict(format!(
                    "the {name} belongs to another user, who alone can change its paths, access or password; \
                     disable or delete it, and create one of your own"
                )));
            }
            new.created_by = created_by;
        }
        Ok(())
    }

    /// Returns true if a change of another user's resource makes the caller its creator.
    ///
    /// That holds for a change of its files or receivers, and for enabling one whose creator has lost its rights.
    fn takes_over<S: ResourceSettings>(
        &self,
        old: &Resource,
        new: &Resource,
        is_enabled: bool,
        is_redirect: bool,
    ) -> Result<bool, Error> {
        let (before, after): (S, S) = (settings_of(old)?, settings_of(new)?);
        let is_same = !is_redirect && after.reaches_same(&before, new.sealed != old.sealed);
        let registry = self.registrar.current();
        let lacks = |scopes: &[Scope]| match old.account {
            None => CreatedObject::from(old)
                .missing_right(&registry, scopes)
                .is_some(),
            Some(id) => registry
                .account(old.association, id)
                .is_none_or(|account| !account.is_active(filegrid_base::clock::now_ms())),
        };
        if S::HAS_SUCCESSORS {
            let needed = Scopes::of(after.scopes()).or(after.granted_scopes(&registry, new));
            return Ok(!is_same || (is_enabled && lacks(&Vec::from_iter(needed.iter()))));
        }
        // The former creator still has the URL.
        if !is_same && lacks(before.scopes()) {
            let name = S::KIND.name();
            return Err(Error::Conflict(format!(
                "the {name} has ended with the rights of its creator; create a new one"
            )));
        }
        Ok(!is_same)
    }

    /// Stores the result of [`Self::prepare_update`].
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if another request has changed the resource meanwhile, or new paths have no room.
    pub(crate) async fn submit_update(
        &self,
        author: Author,
        old: &Resource,
        new: Resource,
    ) -> Result<(), Error> {
        let changed = Resource {
            revision: old.revision + 1,
            ..new.clone()
        };
        let command = update_command(old, new);
        let submitted = self
            .registrar
            .submit_resource(author, command, changed.clone(), |others| {
                check_room(self.registrar, Some(old), &changed, others)
            });
        submitted.await
    }

    /// Deletes a resource.
    ///
    /// # Errors
    ///
    /// See [`Self::find_changeable`]; [`Error::Conflict`] if another resource uses it.
    pub(crate) async fn delete<S: ResourceSettings>(&self, author: Author, id: &str) -> Result<(), Error> {
        let resource = self.find_changeable::<S>(id)?;
        let command = RegistryCommand::DeleteResource {
            association: resource.association,
            id: resource.id,
        };
        self.registrar.submit_by(author, command).await.map(drop)
    }

    /// Returns a resource as the caller sees it, without its status.
    pub(crate) fn describe<S: ResourceSettings>(&self, resource: &Resource) -> Result<ResourceJson, Error> {
        let settings = settings_of::<S>(resource)?.shown_fields()?;
        let mut described = self.describe_with(resource, settings, S::SHARED_FIELDS);
        if self.principal.is_none() && resource.association.is_nil() {
            described.computed = S::operator_fields(resource)?;
        }
        Ok(described)
    }

    /// Does the part of [`Self::describe`] that all kinds share.
    fn describe_with(&self, resource: &Resource, mut settings: Fields, shared: &[&str]) -> ResourceJson {
        let mut created_by = resource.created_by.as_str();
        if self.principal.is_some() && resource.association.is_nil() {
            settings.retain(|name, _| shared.contains(&name.as_str()));
            // The names of operators may be mail addresses.
            created_by = FIRST_OPERATOR;
        }
        let prefix = self.principal.map_or_else(String::new, root_prefix);
        let reason = Some(&resource.disabled_reason).filter(|reason| !reason.is_empty());
        let registry = self.registrar.current();
        let manager = registry.manager_of(resource.association, ObjectId::Resource(resource.id));
        ResourceJson {
            computed: Fields::new(),
            id: resource.id,
            settings,
            enabled: resource.enabled,
            disabled_reason: reason.cloned(),
            root: if is_inside(&resource.root, &prefix) {
                strip_root(&prefix, &resource.root)
            } else {
                "/"
            }
            .to_owned(),
            created_at: resource.created_at,
            created_by: created_by.to_owned(),
            managed_by: manager.map(str::to_owned),
            status: None,
        }
    }

    /// Applies a request to a resource.
    pub(super) fn apply<S: ResourceSettings>(
        &self,
        resource: &mut Resource,
        request: ResourceRequest,
    ) -> Result<(), Error> {
        let used = resource.uses.clone();
        let credentials = self.change::<S>(resource, request)?;
        self.check::<S>(&self.registrar.current(), resource, credentials, &used)
    }

    /// Sets the fields of a request, without [`Self::check`]. Returns all credentials afterwards.
    pub(super) fn change<S: ResourceSettings>(
        &self,
        resource: &mut Resource,
        mut request: ResourceRequest,
    ) -> Result<Fields, Error> {
        if let Some(user) = self.principal {
            S::resolve_paths(user, resource, &mut request)?;
        }
        let mut settings: S = change_settings(&resource.settings, request.settings)?;
        settings.complete(clock::now_ms());
        settings.continue_from(resource, &self.registrar.current());
        self.require_for_new(resource, &settings)?;
        if !resource.sealed.is_empty() && !settings.may_keep_credentials(&settings_of(resource)?) {
            resource.sealed.clear();
            // Mirrors that use the target send their files to the new address.
            self.require(&[Scope::FileRead])?;
        }
        let credentials = self.change_credentials(resource, request.credentials)?;
        settings.derive(&credentials);
        resource.uses = settings.uses();
        resource.settings = serde_json::to_string(&settings).map_err(internal)?;
        resource.enabled = request.enabled.unwrap_or(resource.enabled);
        // A repair of its target must not enable a flow that a person has disabled. No repair ends a loss.
        if request.enabled == Some(false) && !is_stopped_by_loss(resource) {
            resource.disabled_reason.clear();
        }
        Ok(credentials)
    }

    /// Refuses a changed resource that cannot work in a registry. `used` are its former `uses`.
    pub(super) fn check<S: ResourceSettings>(
        &self,
        registry: &Registry,
        resource: &Resource,
        credentials: Fields,
        used: &[Uuid],
    ) -> Result<(), Error> {
        let root = TreePath::parse(&resource.root).map_err(internal)?;
        settings_of::<S>(resource)?.check(&SettingsContext {
            id: resource.id,
            association: resource.association,
            root: &root,
            credentials: &read_fields(credentials)?,
            registry,
            steps: self.steps,
        })?;
        self.check_uses(registry, resource, used)?;
        let scopes = settings_of::<S>(resource)?.scopes();
        let limited = self.principal.filter(|_| self.require(scopes).is_err());
        limited.map_or(Ok(()), |user| check_shared_uses(user, registry, resource, used))?;
        check_bucket_places(registry, resource)?;
        let check = |mirrors: &Mirrors| mirrors.check_effects(registry, resource, self.is_confirmed);
        self.mirrors.map_or(Ok(()), check)
    }

    /// Seals the new credentials of a resource, and returns all that it has then.
    fn change_credentials(&self, resource: &mut Resource, mut request: Fields) -> Result<Fields, Error> {
        // Nodes of earlier versions read only strict PEM. The check of the settings reports a key that is not read.
        if let Some(serde_json::Value::String(key)) = request.get_mut("privateKey")
            && let Ok(strict) = filegrid_common::key_file::parse_ssh_private_key(key.as_bytes())
        {
            *key = strict;
        }
        let (secrets, context) = (self.registrar.secrets(), resource_context(resource.id));
        let mut credentials = Fields::new();
        if !resource.sealed.is_empty() {
            match secrets.unseal(&context, &resource.sealed) {
                Ok(json) => credentials = parse_stored(resource, &json)?,
                // A user who sends them again needs no secrets key that was lost.
                Err(error) if request.is_empty() => return Err(error),
                Err(_) => {}
            }
        }
        if !request.is_empty() {
            merge(&mut credentials, request);
            resource.sealed = if credentials.is_empty() {
                String::new()
            } else {
                secrets.seal(&context, &to_json(&credentials)?)?
            };
        }
        Ok(credentials)
    }

    /// Refuses new targets that the caller may not see, or that others could turn against the resource.
    fn check_uses(&self, registry: &Registry, resource: &Resource, used: &[Uuid]) -> Result<(), Error> {
        for id in resource.uses.iter().filter(|id| !used.contains(id)) {
            let target = registry.usable_resource(resource.association, *id);
            let target = target.filter(|target| {
                let may_see = |user: &Principal| user.sees(&Job::Resource(target).object());
                target.association.is_nil() || self.principal.is_none_or(may_see)
            });
            let fault = match target {
                None => format!("target: the target {id} does not exist"),
                // Users who see only the target could send files of directories above to an address of theirs.
                Some(target) if !is_inside(&resource.root, &target.root) => {
                    let is_key = target.kind == ResourceKind::Key;
                    let subject = if is_key {
                        "steps: the key"
                    } else {
                        "target: the target"
                    };
                    format!("{subject} {id} is for a smaller directory; create another one")
                }
                Some(_) => continue,
            };
            return Err(Error::BadRequest(fault));
        }
        Ok(())
    }
}

/// Returns the command that turns a resource into another one, unless it has changed meanwhile.
pub(crate) fn update_command(old: &Resource, new: Resource) -> RegistryCommand {
    let change = ResourceChange {
        settings: Some(new.settings),
        // Unchanged credentials may have been sealed with a new secrets key meanwhile.
        sealed: Some(new.sealed).filter(|sealed| *sealed != old.sealed),
        uses: Some(new.uses),
        enabled: Some(new.enabled),
        disabled_reason: Some(new.disabled_reason).filter(|reason| *reason != old.disabled_reason),
        created_by: Some(new.created_by),
        expected_revision: Some(old.revision),
        ..ResourceChange::default()
    };
    RegistryCommand::UpdateResource {
        association: old.association,
        id: old.id,
        change,
    }
}

/// Returns the error for a resource that does not exist, or that the caller may not see.
pub(super) fn missing_resource<S: ResourceSettings>(id: &str) -> Error {
    Error::NotFound(format!("the {} {id} does not exist", S::KIND.name()))
}
