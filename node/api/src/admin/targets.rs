//! `/admin/targets`: storage targets of the operator, which all associations may use.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use filegrid_base::error::Error;
use filegrid_cluster::limits::RELAY_RETRY_S;
use filegrid_common::registry::Resource;
use filegrid_http::exchange::Exchange;
use filegrid_http::relay::{NodeQuery, NodeResponse};
use filegrid_lifecycle::mirrors::check_target_change;
use filegrid_targets::{ObjectPlace, TargetSettings};
use serde_json::Value;
use uuid::Uuid;

use super::{Admin, operator_of};
use crate::resources::targets::CHECK_TIMEOUT;
use crate::resources::{ResourceAccess, ResourceRequest};
use crate::router::Parameters;

/// Header field with the changed target in a request of another node: Base64url of its JSON.
const CHANGED_TARGET: &str = "filegrid-changed-target";
/// Time for which the request of another node waits for the check. That node waits five seconds.
const RELAYED_CHECK_TIMEOUT: Duration = Duration::from_secs(4);

impl Admin {
    /// Changes a target, unless its new address lacks archived files of an association.
    pub(super) async fn update_target(
        &self,
        exchange: &mut Exchange,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let request = ResourceRequest::read::<TargetSettings>(exchange).await?;
        let operator = operator_of(exchange);
        let resources = ResourceAccess::of_operator(&self.registrar, &operator);
        let (old, new) = resources.prepare_update::<TargetSettings>(parameters.get(0), request)?;
        if ObjectPlace::of_target(&old, Uuid::nil()) != ObjectPlace::of_target(&new, Uuid::nil()) {
            self.check_on_all_nodes(exchange, &old, Some(&new)).await?;
        }
        resources.submit_update(&old, new).await?;
        self.get_resource::<TargetSettings>(exchange, parameters).await
    }

    /// Deletes a target, unless an association has archived files there.
    ///
    /// The request of another node only asks if this one agrees: to the removal, or to the change that it names.
    /// Nodes of version 0.2.0 take both for the removal, and so agree only if they have no files there.
    pub(super) async fn delete_target(
        &self,
        exchange: &mut Exchange,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let target = self.resources().find_own::<TargetSettings>(parameters.get(0))?;
        if exchange.is_relayed() {
            let changed = exchange
                .head()
                .header(CHANGED_TARGET)
                .map(decode_target)
                .transpose()?;
            check_target_change(
                &self.storage.context,
                &target,
                changed.as_ref(),
                RELAYED_CHECK_TIMEOUT,
            )
            .await?;
            return self.no_content(exchange).await;
        }
        self.check_on_all_nodes(exchange, &target, None).await?;
        self.delete_resource::<TargetSettings>(exchange, parameters).await
    }

    /// Lets each node check the change of a target for the files that it stores.
    async fn check_on_all_nodes(
        &self,
        exchange: &mut Exchange,
        old: &Resource,
        new: Option<&Resource>,
    ) -> Result<(), Error> {
        check_target_change(&self.storage.context, old, new, CHECK_TIMEOUT).await?;
        let mut query = NodeQuery::new(exchange, "DELETE", &format!("/admin/targets/{}", old.id));
        if let Some(new) = new {
            let json = serde_json::to_vec(new).map_err(|error| Error::Internal(error.to_string()))?;
            query = query.with_header(CHANGED_TARGET, &BASE64_URL_SAFE_NO_PAD.encode(json));
        }
        let registry = self.registrar.current();
        let nodes = registry.nodes().map(|node| node.id);
        let responses = self.send_to_nodes(&query, nodes).await;
        responses
            .into_iter()
            .try_for_each(|(node, response)| agreement_of(node, response))
    }

    /// Tests a target as the operator sees it, without the directory of an association.
    pub(super) async fn test_target(
        &self,
        exchange: &mut Exchange,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let target = self.resources().find::<TargetSettings>(parameters.get(0))?;
        let result = self.targets.test(Uuid::nil(), target).await?;
        self.json_of(exchange, &result).await
    }
}

fn decode_target(header: &[u8]) -> Result<Resource, Error> {
    let json = BASE64_URL_SAFE_NO_PAD.decode(header).ok();
    let target = json.and_then(|json| serde_json::from_slice(&json).ok());
    target.ok_or_else(|| Error::BadRequest(format!("{CHANGED_TARGET}: expected a target")))
}

/// Fails unless another node has agreed to the change of a target.
fn agreement_of(node: u64, response: Option<NodeResponse>) -> Result<(), Error> {
    let problem = response
        .as_ref()
        .and_then(|response| serde_json::from_slice::<Value>(&response.body).ok());
    let detail = problem
        .as_ref()
        .and_then(|problem| problem.get("detail")?.as_str());
    let detail = detail.unwrap_or("it does not reply, and may have archived files there: try again");
    let detail = format!("node {node:016x}: {detail}");
    match response.map(|response| response.status) {
        Some(204 | 404) => Ok(()),
        Some(409) => Err(Error::Conflict(detail)),
        _ => Err(Error::Unavailable {
            detail,
            retry_after: Duration::from_secs(RELAY_RETRY_S),
        }),
    }
}
