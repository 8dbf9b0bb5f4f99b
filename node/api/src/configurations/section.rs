//! Interface between configurations and the kinds of objects that they can have.

use filegrid_auth::{Principal, Scope};
use filegrid_base::error::Error;
use filegrid_common::registry::{ObjectId, Registry, RegistryCommand, ResourceKind, Row};
use filegrid_http::exchange::Exchange;
use filegrid_tree::AssociationId;
use futures::future::{LocalBoxFuture, ok};

use crate::Api;
use crate::accounts::AccountSection;
use crate::resources::{Fields, resource_sections};
use crate::roles::RoleSection;
use crate::webhooks::WebhookSection;

/// Kind of the objects in a section of a document. It must decide with the code of their own routes.
pub(crate) trait Section {
    /// Returns the name in documents, such as `accounts`.
    fn name(&self) -> &'static str;

    /// Returns the scope that reading its objects needs.
    fn read_scope(&self) -> Scope;

    /// Returns the kind of its objects, if they are resources.
    fn kind(&self) -> Option<ResourceKind> {
        None
    }

    /// Returns its [references](crate::resources::ResourceSettings::REFERENCES) to resources.
    fn references(&self) -> &'static [(&'static str, ResourceKind)] {
        &[]
    }

    /// Returns the fields that responses never have.
    fn secret_fields(&self) -> &'static [&'static str] {
        &[]
    }

    /// Returns the ID for a new object with a name.
    fn new_id(&self, association: AssociationId, name: &str) -> ObjectId;

    /// Returns the object that exists already under the name that a new one would get.
    fn find_namesake(&self, _: &SectionContext<'_>, _: &Registry, _: &str, _: &Fields) -> Option<ObjectId> {
        None
    }

    /// Returns the fields of an object as a document has them. `prefix` is the root at which paths begin.
    fn describe(&self, row: &Row, prefix: &str) -> Result<Fields, Error>;

    /// Returns the command that makes an object equal to its description.
    fn draft<'a>(
        &'a self,
        context: &'a SectionContext<'a>,
        object: WantedObject<'a>,
    ) -> LocalBoxFuture<'a, Result<Draft, Error>>;

    /// Returns the command that deletes an object.
    fn deletion(&self, context: &SectionContext<'_>, old: &Row) -> Result<RegistryCommand, Error>;

    /// Refuses an object that cannot work in a registry, which has all other changes of the document.
    fn check(
        &self,
        _: &SectionContext<'_>,
        _: &Registry,
        _new: &Row,
        _credentials: Fields,
    ) -> Result<(), Error> {
        Ok(())
    }

    /// Refuses a change that would lose or expose data. `new` is `None` for a deletion. A dry run skips it.
    fn check_change<'a>(
        &'a self,
        _: &'a SectionContext<'a>,
        _planned: &'a Registry,
        _old: &'a Row,
        _new: Option<&'a Row>,
    ) -> LocalBoxFuture<'a, Result<(), Error>> {
        Box::pin(ok(()))
    }

    /// Returns the number of existing files that a new or changed object would process.
    fn count_files<'a>(
        &'a self,
        _: &'a SectionContext<'a>,
        _planned: &'a Registry,
        _new: &'a Row,
    ) -> LocalBoxFuture<'a, Result<Option<u64>, Error>> {
        Box::pin(ok(None))
    }

    /// Does the part of a draft that is slow or has an effect. A dry run skips it.
    fn complete<'a>(
        &'a self,
        _: &'a SectionContext<'a>,
        _: &'a mut Draft,
    ) -> LocalBoxFuture<'a, Result<(), Error>> {
        Box::pin(ok(()))
    }

    /// Writes or removes the rows of an object after the registry has changed these `fields`.
    fn note_committed<'a>(
        &'a self,
        _: &'a SectionContext<'a>,
        _old: Option<&'a Row>,
        _new: Option<&'a Row>,
        _fields: &'a [String],
    ) -> LocalBoxFuture<'a, Result<(), Error>> {
        Box::pin(ok(()))
    }
}

/// Request that applies a document.
pub(crate) struct SectionContext<'a> {
    pub(crate) api: &'a Api,
    pub(crate) exchange: &'a Exchange,
    /// The caller with the root of the configuration.
    pub(crate) principal: &'a Principal,
    /// The caller with its own root, which is that one or above it.
    pub(crate) caller: &'a Principal,
}

/// Object as a document describes it.
pub(crate) struct WantedObject<'a> {
    pub(crate) name: &'a str,
    pub(crate) id: ObjectId,
    /// Present state; `None` for a new object.
    pub(crate) old: Option<&'a Row>,
    /// The registry after the earlier steps of the document, which include its roles.
    pub(crate) planned: &'a Registry,
    /// Fields other than secrets, with IDs in place of names.
    pub(crate) fields: Fields,
    pub(crate) secrets: Fields,
    /// True if one of the secrets differs from that which was applied last.
    pub(crate) has_new_secrets: bool,
    /// True if the document changes a target or key that the object uses.
    pub(crate) has_changed_uses: bool,
}

/// Planned change of an object. It may turn out to change nothing.
pub(crate) struct Draft {
    pub(crate) command: RegistryCommand,
    /// True if the command sets the secrets of the document.
    pub(crate) sets_secrets: bool,
    /// Secrets in the clear, for [`Section::check`] and [`Section::complete`].
    pub(crate) credentials: Fields,
    /// Secrets that the server has chosen, which only this response shows.
    pub(crate) generated: Fields,
}

impl From<RegistryCommand> for Draft {
    fn from(command: RegistryCommand) -> Self {
        Self {
            command,
            sets_secrets: false,
            credentials: Fields::new(),
            generated: Fields::new(),
        }
    }
}

/// Returns all sections, each after those that it refers to.
pub(super) fn sections() -> Vec<Box<dyn Section>> {
    let mut all: Vec<Box<dyn Section>> = vec![
        Box::new(RoleSection),
        Box::new(AccountSection),
        Box::new(WebhookSection),
    ];
    all.extend(resource_sections());
    // The registry lets only targets and keys be used, and these use nothing.
    all.sort_by_key(|section| !section.references().is_empty());
    all
}

/// Returns the root directory of an object.
pub(super) fn root_of(row: &Row) -> &str {
    match row {
        Row::Account(account) => &account.chroot,
        Row::Webhook(webhook) => &webhook.root,
        Row::Resource(resource) => &resource.root,
        _ => "/",
    }
}

/// Returns the error for a row that a section has not created.
pub(crate) fn foreign_row() -> Error {
    Error::Internal("a configuration lists an object in the wrong section".to_owned())
}
