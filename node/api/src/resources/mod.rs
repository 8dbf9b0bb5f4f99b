//! Resources: storage targets, mirrors, retention rules, share links, flows, providers and others.
//!
//! A kind of resource is one implementation of [`ResourceSettings`] and its entry in [`KINDS`]. Its routes follow from
//! these: `client` has the handlers for API users, and `operator` those for the operator.
//!
//! In JSON, a resource has the fields of its settings, and those that all resources have. An API user sees the
//! resources whose root is its own or below it, and so does an account; but of share links only its own,
//! unless it was given their scope. Paths in the settings begin at the root of the resource, which is that of its
//! first creator.

mod access;
mod brands;
mod client;
mod expectations;
mod flows;
mod json;
mod keys;
mod kind;
mod mirrors;
mod operator;
mod protection;
mod providers;
mod retention;
mod room;
mod section;
mod targets;
#[cfg(test)]
mod tests;

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_common::registry::{Resource, ResourceKind};
use filegrid_files::ShareSettings;
use filegrid_flows::FlowSettings;
use filegrid_lifecycle::expectations::ExpectationSettings;
use filegrid_lifecycle::mirrors::MirrorSettings;
use filegrid_lifecycle::retention::RetentionSettings;
use filegrid_providers::ProviderSettings;
use filegrid_steps::KeySettings;
use filegrid_targets::TargetSettings;

use crate::Api;
use crate::admin::Admin;
use crate::configurations::section::Section;
use crate::router::{Route, RouteRules};

pub(crate) use self::access::update_command;
pub(crate) use self::brands::BrandSettings;
pub(crate) use self::json::{Fields, ResourceRequest, merge, read_fields, settings_of, write_fields};
pub(crate) use self::kind::{OperatorRole, ResourceSettings, SettingsContext};
pub(crate) use self::providers::{acting_settings, check_rules, connection_to, directory_of};

/// All kinds of resources.
const KINDS: &[KindRoutes] = &[
    KindRoutes::of::<TargetSettings>(),
    KindRoutes::of::<KeySettings>(),
    KindRoutes::of::<MirrorSettings>(),
    KindRoutes::of::<RetentionSettings>(),
    KindRoutes::of::<ShareSettings>(),
    KindRoutes::of::<ExpectationSettings>(),
    KindRoutes::of::<FlowSettings>(),
    KindRoutes::of::<ProviderSettings>(),
    KindRoutes::of::<BrandSettings>(),
];

/// Functions that return the routes of a kind, its section in configurations, and its outline.
struct KindRoutes {
    client: fn() -> Vec<Route<Api>>,
    operator: fn(RouteRules) -> Vec<Route<Admin>>,
    section: fn() -> Option<Box<dyn Section>>,
    outline: fn() -> KindOutline,
    needed_scopes: fn(&Resource) -> Result<Vec<Scope>, Error>,
}

/// Facts of a kind from which OpenAPI describes its standard operations.
pub(crate) struct KindOutline {
    pub(crate) kind: ResourceKind,
    pub(crate) path: &'static str,
    pub(crate) scope: Scope,
    pub(crate) operator: OperatorRole,
    /// True if the list for API users can have a second page.
    pub(crate) has_pages: bool,
}

impl KindRoutes {
    const fn of<S: ResourceSettings>() -> Self {
        Self {
            client: client::routes::<S>,
            operator: operator::routes::<S>,
            section: section::of::<S>,
            needed_scopes: |resource| Ok(settings_of::<S>(resource)?.scopes().to_vec()),
            outline: || KindOutline {
                kind: S::KIND,
                path: S::PATH,
                scope: S::SCOPE,
                operator: S::OPERATOR,
                has_pages: client::has_pages::<S>(),
            },
        }
    }
}

/// Returns the routes of all kinds for API users.
pub(crate) fn client_routes() -> Vec<Route<Api>> {
    KINDS.iter().flat_map(|kind| (kind.client)()).collect()
}

/// Returns the sections of all kinds that configurations can have.
pub(crate) fn resource_sections() -> impl Iterator<Item = Box<dyn Section>> {
    KINDS.iter().filter_map(|kind| (kind.section)())
}

/// Returns the scopes that the owner of a job needs.
///
/// # Errors
///
/// [`Error::Internal`] if its settings cannot be read.
pub(crate) fn needed_scopes(resource: &Resource) -> Result<Vec<Scope>, Error> {
    let kind = KINDS.iter().find(|kind| (kind.outline)().kind == resource.kind);
    kind.map_or(Ok(Vec::new()), |kind| (kind.needed_scopes)(resource))
}

/// Returns the outlines of all kinds.
pub(crate) fn kind_outlines() -> impl Iterator<Item = KindOutline> {
    KINDS.iter().map(|kind| (kind.outline)())
}

/// Returns the routes of all kinds for the operator.
pub(crate) fn operator_routes(rules: RouteRules) -> Vec<Route<Admin>> {
    KINDS.iter().flat_map(|kind| (kind.operator)(rules)).collect()
}
