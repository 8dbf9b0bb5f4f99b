//! Declaration of a kind of resource.

use filegrid_auth::{Principal, RegistryWriter, Scope, Scopes};
use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_files::UserFiles;
use filegrid_http::exchange::Exchange;
use filegrid_steps::StepRunner;
use filegrid_tree::{AssociationId, TreePath};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::json::{Fields, ResourceRequest, write_fields};
use crate::admin::Admin;
use crate::router::{Route, RouteRules};
use crate::{Api, Engines};

/// Declares a kind of resource on the type of its settings, which the registry stores as JSON.
///
/// A request with a field that the settings do not serialize is refused, so they must serialize all of them. Fields
/// without a default are required.
pub(crate) trait ResourceSettings: Serialize + DeserializeOwned + 'static {
    /// Secrets, such as a password. Requests may have them as further fields, and responses never do.
    type Credentials: Default + Serialize + DeserializeOwned;

    /// Kind in the registry.
    const KIND: ResourceKind;

    /// Path of the list, such as `/mirrors`. The operator has it below `/admin`.
    const PATH: &'static str;

    /// Scope that all routes for API users need.
    const SCOPE: Scope;

    /// True if the home node runs such a resource. A passive node refuses to change it.
    const IS_JOB: bool = false;

    /// Routes that the operator has.
    const OPERATOR: OperatorRole = OperatorRole::None;

    /// Fields of the operator's resources that API users see. Without any, they do not see these resources.
    const SHARED_FIELDS: &'static [&'static str] = &[];

    /// False if a resource ends with the rights of its creator, and nobody can take it over.
    const HAS_SUCCESSORS: bool = true;

    /// True if configurations have a section for the kind: [`Self::PATH`] without the slash.
    const IS_CONFIGURABLE: bool = true;

    /// Fields with the IDs of other resources. A configuration may have their names there.
    ///
    /// Each is a JSON pointer in which `*` is any index, with the kind that it refers to.
    const REFERENCES: &'static [(&'static str, ResourceKind)] = &[];

    /// Fields that are serialized only if they are not the default, since older versions refuse them.
    const UNSTORED_DEFAULTS: &'static [&'static str] = &[];

    /// Fields for which null is a value instead of a reset, each with its default.
    const NULLABLE_NUMBERS: &'static [(&'static str, u32)] = &[];

    /// Query parameters of the routes that create and change a resource.
    const CHANGE_PARAMETERS: &'static [&'static str] = &[];

    /// Field whose default in a configuration is the name of the resource there.
    const NAME_FIELD: Option<&'static str> = None;

    /// Returns credentials that the server chooses for a new resource. Only that response has them.
    fn generate_credentials() -> Result<Fields, Error> {
        Ok(Fields::new())
    }

    /// Returns the routes for API users besides those that list, create, read, change and delete.
    fn actions(_rules: RouteRules) -> Vec<Route<Api>> {
        Vec::new()
    }

    /// Returns the routes for the operator besides those of its role.
    fn operator_actions(_rules: RouteRules) -> Vec<Route<Admin>> {
        Vec::new()
    }

    /// Adapts a request before it is applied to a resource of an association.
    async fn prepare(
        _: &RegistryWriter,
        _association: AssociationId,
        _: &mut ResourceRequest,
    ) -> Result<(), Error> {
        Ok(())
    }

    /// Removes the fields of an API user's change that only repeat what a response has shown.
    fn drop_unchanged(_: &UserFiles, _old: &Resource, _: &mut ResourceRequest) -> Result<(), Error> {
        Ok(())
    }

    /// Makes the paths of a request relative to the root of the resource. A new one may change its root.
    fn resolve_paths(_caller: &Principal, _: &mut Resource, _: &mut ResourceRequest) -> Result<(), Error> {
        Ok(())
    }

    /// Refuses new settings that give more than the caller has, in a way that scopes cannot express.
    ///
    /// `old` still has the former settings, or none.
    fn check_caller(&self, _: &Registry, _caller: &Principal, _old: &Resource) -> Result<(), Error> {
        Ok(())
    }

    /// Changes what follows from the settings, after an API user has changed them.
    async fn note_changed(_: &Api, _: &Exchange, _stored: &Resource) -> Result<(), Error> {
        Ok(())
    }

    /// Sets the fields that the server chooses if the client does not.
    ///
    /// `now_ms` is the time in Unix milliseconds.
    fn complete(&mut self, _now_ms: i64) {}

    /// Sets the fields that follow from the former settings, which `old` still has, or none.
    fn continue_from(&mut self, _old: &Resource, _: &Registry) {}

    /// Sets the fields that follow from the credentials, as they are after a request.
    fn derive(&mut self, _credentials: &Fields) {}

    /// Returns the settings as responses show them.
    fn shown_fields(&self) -> Result<Fields, Error> {
        write_fields(self)
    }

    /// Returns the scopes that the creator needs, and everyone else who changes or deletes the resource.
    fn scopes(&self) -> &'static [Scope] {
        &[Self::SCOPE]
    }

    /// Returns further such scopes: those that the resource gives to others.
    fn granted_scopes(&self, _: &Registry, _: &Resource) -> Scopes {
        Scopes::default()
    }

    /// Returns the targets that the resource needs.
    fn uses(&self) -> Vec<Uuid> {
        Vec::new()
    }

    /// Returns true if the credentials for `old` settings may be used for these.
    ///
    /// They must not be after a change of the address, which is all that decides where files go, such as host and
    /// bucket: they would be sent to another server.
    fn may_keep_credentials(&self, _old: &Self) -> bool {
        true
    }

    /// Returns true if these settings reach the same files as `old` ones, for the same receivers.
    ///
    /// Otherwise the user who makes the change becomes the creator, so that its access ends with its rights.
    fn reaches_same(&self, old: &Self, has_new_credentials: bool) -> bool;

    /// Refuses settings that cannot work.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names the field.
    fn check(&self, context: &SettingsContext<'_, Self::Credentials>) -> Result<(), Error>;

    /// Refuses a change by an API user that would lose data. `new` is `None` for a deletion.
    async fn check_change(_: &Engines, _old: &Resource, _new: Option<&Resource>) -> Result<(), Error> {
        Ok(())
    }

    /// Does the same for a change by a configuration, which leaves the registry as `planned`.
    async fn check_planned_change(
        engines: &Engines,
        _planned: &Registry,
        old: &Resource,
        new: Option<&Resource>,
    ) -> Result<(), Error> {
        Self::check_change(engines, old, new).await
    }

    /// Does the same for a change by the operator, which concerns all nodes.
    async fn check_operator_change(
        _: &Admin,
        _: &mut Exchange,
        _old: &Resource,
        _new: Option<&Resource>,
    ) -> Result<(), Error> {
        Ok(())
    }

    /// Returns true if a document must leave a resource disabled that the server has disabled.
    ///
    /// `has_changed_uses` is true if the document changes a target or key of the resource.
    fn stays_disabled(_old: &Resource, _has_changed_uses: bool) -> bool {
        false
    }

    /// Returns the number of existing files that a resource would process in a planned registry.
    async fn count_files(
        _: &Engines,
        _: &UserFiles,
        _planned: &Registry,
        _new: &Resource,
    ) -> Result<Option<u64>, Error> {
        Ok(None)
    }

    /// Writes the rows of a resource after an API user's request with these `fields` has saved it.
    async fn note_saved(_: &UserFiles, _: &Resource, _fields: &[String]) -> Result<(), Error> {
        Ok(())
    }

    /// Tells the engines of a `PATCH`, even if it has changed nothing.
    ///
    /// `enables` is true if the request has `enabled: true`.
    fn note_patched(_: &Engines, _old: &Resource, _new: &Resource, _enables: bool) {}

    /// Removes the rows of a resource that an API user has deleted.
    async fn forget(_: &UserFiles, _: &Resource) {}

    /// Returns the field `status` of a resource, as its engine reports it; `None` if it has no engine.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if the resource was deleted meanwhile.
    fn status(_: &Engines, _: &Resource) -> Result<Option<Value>, Error> {
        Ok(None)
    }

    /// Returns further fields of each response to an API user. They replace settings of the same name.
    fn computed_fields(_: &Api, _: &Exchange, _: &Principal, _: &Resource) -> Result<Fields, Error> {
        Ok(Fields::new())
    }

    /// Returns further fields of each response to the operator about a resource of its own.
    fn operator_fields(_: &Resource) -> Result<Fields, Error> {
        Ok(Fields::new())
    }

    /// Returns further fields for the operator's view of one resource.
    ///
    /// Only the home node knows their values.
    fn details(_: &Engines, _: &Resource, _is_home_node: bool) -> Result<Fields, Error> {
        Ok(Fields::new())
    }
}

/// Relation of the operator to a kind of resource.
#[derive(Clone, Copy)]
pub(crate) enum OperatorRole {
    /// The operator has no routes for it.
    None,
    /// The operator manages resources of its own, which all associations may use.
    Owner,
    /// The operator reads the resources of all associations, with their status.
    Observer,
}

/// Circumstances in which settings are checked.
pub(crate) struct SettingsContext<'a, C> {
    /// ID of the resource.
    pub(crate) id: Uuid,
    /// AssociationKey; nil for a resource of the operator.
    pub(crate) association: AssociationId,
    /// Root directory of the resource.
    pub(crate) root: &'a TreePath,
    /// Credentials after the change.
    pub(crate) credentials: &'a C,
    /// The registry without this change. In a configuration, it has the changes of all other objects.
    pub(crate) registry: &'a Registry,
    /// Runner of the node's steps; `None` for the operator.
    pub(crate) steps: Option<&'a StepRunner>,
}

/// Credentials of resources that have none.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct NoCredentials {}
