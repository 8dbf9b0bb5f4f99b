//! `/admin/mirrors`: mirrors of all associations.
//!
//! Every node knows all mirrors. Only the home node of the association copies files, so it alone has the status.

use std::ops::Bound;

use filegrid_base::error::Error;
use filegrid_common::registry::{AssociationState, Registry, Resource, ResourceKind};
use filegrid_http::exchange::Exchange;
use filegrid_lifecycle::mirrors::{MirrorSettings, MirrorStatus, MissingObject};
use serde::Serialize;
use uuid::Uuid;

use super::Admin;
use crate::limits::MIRRORS_PAGE_COUNT;
use crate::resources::ResourceJson;
use crate::router::Parameters;
use crate::webhooks::operator::parse_cursor;
use crate::webhooks::{ItemPage, is_not_missing};

/// Missing objects that the operator sees.
const DETAILS_MAX_COUNT: usize = 100;

/// Mirror as the operator sees it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OperatorMirrorJson {
    #[serde(flatten)]
    mirror: ResourceJson,
    association_key: Uuid,
    /// Home node, which has the status.
    node: Option<String>,
    /// Null if another node has it, until that node has replied.
    status: Option<MirrorStatus>,
}

/// Mirror with the first of its missing objects.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MirrorDetailsJson {
    #[serde(flatten)]
    mirror: OperatorMirrorJson,
    missing_objects: Vec<MissingObject>,
}

impl Admin {
    pub(super) async fn list_mirrors(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let after = parse_cursor(exchange.head().query().unwrap_or_default())?;
        let registry = self.registrar.current();
        let first = after.map_or(Bound::Unbounded, |(association, _)| Bound::Included(association));
        let mirrors = registry
            .associations_from(first)
            .flat_map(AssociationState::resources)
            .filter(|resource| resource.kind == ResourceKind::Mirror)
            .filter(|mirror| after.is_none_or(|after| key(mirror) > after));
        let mirrors: Vec<_> = mirrors.take(MIRRORS_PAGE_COUNT).collect();
        let last = mirrors.last().filter(|_| mirrors.len() == MIRRORS_PAGE_COUNT);
        let cursor = last.map(|mirror| format!("{}.{}", mirror.association, mirror.id));
        let items = mirrors
            .iter()
            .map(|mirror| self.describe_mirror(&registry, mirror));
        let items = items.filter(is_not_missing).collect::<Result<Vec<_>, _>>()?;
        let keys = mirrors.iter().map(|mirror| mirror.association);
        let page = ItemPage { items, cursor };
        self.reply_with_home_fields(exchange, &page, keys, &["status"])
            .await
    }

    pub(super) async fn get_mirror(
        &self,
        exchange: &mut Exchange,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let (text, registry) = (parameters.get(0), self.registrar.current());
        let id = Uuid::try_parse(text).ok();
        let mut mirrors = registry
            .resources()
            .filter(|resource| resource.kind == ResourceKind::Mirror);
        let mirror = mirrors.find(|mirror| Some(mirror.id) == id);
        let mirror = mirror.ok_or_else(|| Error::NotFound(format!("the mirror {text} does not exist")))?;
        let described = self.describe_mirror(&registry, mirror)?;
        let missing_objects = match &described.status {
            Some(_) => {
                self.storage
                    .mirrors
                    .missing(mirror, None, DETAILS_MAX_COUNT)?
                    .items
            }
            None => Vec::new(),
        };
        let details = MirrorDetailsJson {
            mirror: described,
            missing_objects,
        };
        let fields = ["status", "missingObjects"];
        self.reply_with_home_fields(exchange, &details, [mirror.association], &fields)
            .await
    }

    fn describe_mirror(&self, registry: &Registry, mirror: &Resource) -> Result<OperatorMirrorJson, Error> {
        let association = mirror.association;
        let state = registry.association_state(association);
        let home = state.and_then(|state| state.association().home);
        let is_here = registry.is_home_node(association, self.cluster.node());
        let status = is_here.then(|| self.storage.mirrors.status(association, mirror.id));
        Ok(OperatorMirrorJson {
            mirror: self.resources().describe::<MirrorSettings>(mirror)?,
            association_key: association,
            node: home.map(|home| format!("{:016x}", home.node)),
            status: status.transpose()?,
        })
    }
}

/// Returns the position of a mirror in the list.
fn key(mirror: &Resource) -> (Uuid, Uuid) {
    (mirror.association, mirror.id)
}
