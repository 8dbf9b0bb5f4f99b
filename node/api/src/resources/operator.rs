//! Resources of the operator, such as storage targets that all associations may use.

use filegrid_base::error::Error;
use filegrid_common::registry::FIRST_OPERATOR;
use filegrid_http::exchange::Exchange;

use super::{ResourceAccess, ResourceRequest, ResourceSettings};
use crate::admin::{Admin, operator_of};
use crate::router::Parameters;
use crate::webhooks::ItemPage;

impl Admin {
    /// Returns the resources of the operators, for requests that store no name.
    pub(crate) fn resources(&self) -> ResourceAccess<'_> {
        ResourceAccess::of_operator(&self.registrar, FIRST_OPERATOR)
    }

    pub(crate) async fn create_resource<S: ResourceSettings>(
        &self,
        exchange: &mut Exchange,
    ) -> Result<(), Error> {
        let request = ResourceRequest::read::<S>(exchange).await?;
        let operator = operator_of(exchange);
        let resources = ResourceAccess::of_operator(&self.registrar, &operator);
        let created = resources.create::<S>(request).await?;
        let created = resources.describe::<S>(&created)?;
        self.object(exchange, 201, &created).await
    }

    pub(crate) async fn list_resources<S: ResourceSettings>(
        &self,
        exchange: &mut Exchange,
    ) -> Result<(), Error> {
        let resources = self.resources();
        let items = resources.list::<S>();
        let items = items.iter().map(|resource| resources.describe::<S>(resource));
        let page = ItemPage {
            items: items.collect::<Result<Vec<_>, _>>()?,
            cursor: None,
        };
        self.json_of(exchange, &page).await
    }

    pub(crate) async fn get_resource<S: ResourceSettings>(
        &self,
        exchange: &mut Exchange,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let resource = self.resources().find::<S>(parameters.get(0))?;
        let found = self.resources().describe::<S>(&resource)?;
        self.json_of(exchange, &found).await
    }

    pub(crate) async fn delete_resource<S: ResourceSettings>(
        &self,
        exchange: &mut Exchange,
        parameters: Parameters,
    ) -> Result<(), Error> {
        self.resources().delete::<S>(parameters.get(0)).await?;
        self.no_content(exchange).await
    }
}
