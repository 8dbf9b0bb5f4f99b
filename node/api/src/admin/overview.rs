//! Overviews of the jobs of all associations, such as webhooks and mirrors.
//!
//! Every node knows all jobs. Only the home node of the association runs them, so it alone has the status.

use std::ops::Bound;

use filegrid_base::error::Error;
use filegrid_common::registry::{AssociationState, Registry};
use filegrid_http::exchange::Exchange;
use filegrid_tree::AssociationId;
use serde::Serialize;
use uuid::Uuid;

use super::Admin;
use crate::limits::OVERVIEW_PAGE_COUNT;
use crate::request::pages::{PageRequest, describe_existing, pair_cursor};

/// Job as the operator sees it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OverviewJson<J, S> {
    #[serde(flatten)]
    job: J,
    association_key: AssociationId,
    /// Home node, which has the status.
    node: Option<String>,
    /// Null if another node has it, until that node has replied.
    pub(crate) status: Option<S>,
}

impl Admin {
    /// Describes a job of an association. Calls `status` only on the home node.
    pub(crate) fn overview_of<J, S>(
        &self,
        association: AssociationId,
        job: J,
        status: impl FnOnce() -> Result<S, Error>,
    ) -> Result<OverviewJson<J, S>, Error> {
        let registry = self.registrar.current();
        let state = registry.association_state(association);
        let home = state.and_then(|state| state.association().home);
        let is_here = registry.is_home_node(association, self.cluster.node());
        Ok(OverviewJson {
            job,
            association_key: association,
            node: home.map(|home| format!("{:016x}", home.node)),
            status: is_here.then(status).transpose()?,
        })
    }

    /// Replies with a page of jobs, sorted by `key_of`: their association and ID.
    pub(crate) async fn reply_with_overview<'r, T: 'r, I: Iterator<Item = &'r T>, J: Serialize>(
        &self,
        exchange: &mut Exchange,
        registry: &'r Registry,
        jobs_of: impl Fn(&'r AssociationState) -> I,
        key_of: impl Fn(&T) -> (AssociationId, Uuid),
        describe: impl Fn(&'r T) -> Result<J, Error>,
    ) -> Result<(), Error> {
        let request = PageRequest::parse(exchange.head())?.with_limit(OVERVIEW_PAGE_COUNT);
        let after = request.after_pair()?;
        let first = after.map_or(Bound::Unbounded, |(association, _)| Bound::Included(association));
        let jobs = registry.associations_from(first).flat_map(jobs_of);
        let jobs = jobs.filter(|job| after.is_none_or(|after| key_of(job) > after));
        let page = request.page(jobs, |job| pair_cursor(key_of(job)));
        let associations: Vec<_> = page.items.iter().map(|job| key_of(job).0).collect();
        let page = describe_existing(page, describe)?;
        self.reply_with_home_fields(exchange, &page, associations, &["status"])
            .await
    }
}
