//! Roles in configurations.

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_common::registry::{ObjectId, Registry, RegistryCommand, Role, Row};
use filegrid_tree::AssociationId;
use futures::future::LocalBoxFuture;

use super::edit::{deletion, parse_role};
use crate::configurations::section::{Draft, Section, SectionContext, WantedObject, foreign_row};
use crate::resources::{Fields, write_fields};
use crate::response::to_json;

/// Section `roles`.
///
/// The name of a role is its `name`, and the document replaces a built-in role of that name.
pub(crate) struct RoleSection;

fn role_of(row: &Row) -> Result<Role, Error> {
    match row {
        Row::Resource(resource) => Role::of(resource).ok_or_else(foreign_row),
        _ => Err(foreign_row()),
    }
}

impl Section for RoleSection {
    fn name(&self) -> &'static str {
        "roles"
    }

    fn read_scope(&self) -> Scope {
        Scope::AccountGet
    }

    fn new_id(&self, association: AssociationId, name: &str) -> ObjectId {
        ObjectId::Resource(Role::id_of(association, name))
    }

    fn find_namesake(
        &self,
        context: &SectionContext<'_>,
        _: &Registry,
        name: &str,
        _: &Fields,
    ) -> Option<ObjectId> {
        Some(self.new_id(context.principal.association, name))
    }

    fn describe(&self, row: &Row, _: &str) -> Result<Fields, Error> {
        write_fields(&role_of(row)?)
    }

    fn draft<'a>(
        &'a self,
        context: &'a SectionContext<'a>,
        mut object: WantedObject<'a>,
    ) -> LocalBoxFuture<'a, Result<Draft, Error>> {
        Box::pin(async move {
            object.fields.entry("name").or_insert(object.name.into());
            let role = parse_role(None, to_json(&object.fields)?)?;
            // Accounts store the spelling that the role has had first.
            let known = object.planned.role(context.principal.association, object.name);
            let name = known.as_ref().map_or(object.name, |known| &known.name);
            if role.name != name {
                return Err(Error::BadRequest(format!(
                    "name: expected {name}, here and as the key"
                )));
            }
            let edit = context
                .api
                .plan_role(context.principal, object.planned, &role)
                .await?;
            Ok(edit.command.into())
        })
    }

    fn deletion(&self, context: &SectionContext<'_>, old: &Row) -> Result<RegistryCommand, Error> {
        deletion(context.principal, &role_of(old)?)
    }

    fn note_committed<'a>(
        &'a self,
        context: &'a SectionContext<'a>,
        _: Option<&'a Row>,
        _: Option<&'a Row>,
        _: &'a [String],
    ) -> LocalBoxFuture<'a, Result<(), Error>> {
        Box::pin(
            context
                .api
                .apply_grants(context.exchange.author(), context.principal.association),
        )
    }
}
