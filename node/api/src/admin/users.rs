//! `/admin/associations/KEY/users`: API users.

use filegrid_base::error::Error;
use filegrid_common::registry::RegistryCommand;
use filegrid_http::exchange::Exchange;

use super::{Admin, ChangedJson, association_key, find_association};
use crate::dependents::{is_preview, stopped_by};
use crate::request::body;
use crate::request::pages::PageRequest;
use crate::users::json::{CreateRequest, KeysJson, NewUserJson, UpdateRequest, describe, find_user};

impl Admin {
    pub(super) async fn create_user(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let association = association_key(exchange)?;
        let request: CreateRequest = body::read(exchange).await?;
        let keys = request
            .create(&self.registrar, association, None, exchange.author())
            .await?;
        let registry = self.registrar.current();
        let created = NewUserJson {
            user: describe(find_user(&registry, association, &keys.access_key)?),
            association_key: association,
            secret_key: &keys.secret_key,
        };
        self.object(exchange, 201, &created).await
    }

    pub(super) async fn list_users(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let key = association_key(exchange)?;
        let registry = self.registrar.current();
        let association = find_association(&registry, key)?;
        let request = PageRequest::parse(exchange.head())?;
        let after = request.after::<String>()?;
        let users = association.users();
        let users = users.filter(|user| after.as_ref().is_none_or(|after| user.access_key > *after));
        let page = request.page(users.map(|user| describe(user)), |user| user.id.to_owned());
        self.json_of(exchange, &page).await
    }

    pub(super) async fn get_user(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let (association, access_key) = (association_key(exchange)?, exchange.parameter(1));
        let registry = self.registrar.current();
        let user = find_user(&registry, association, access_key)?;
        self.json_of(exchange, &describe(user)).await
    }

    pub(super) async fn update_user(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let association = association_key(exchange)?;
        let request: UpdateRequest = body::read(exchange).await?;
        let update = request.into_command(association, exchange.parameter(1), None);
        if is_preview(exchange) {
            let stopped = stopped_by(&self.registrar, None, association, &[update])?;
            return self.json_of(exchange, &stopped).await;
        }
        self.registrar.submit_by(exchange.author(), update).await?;
        let registry = self.registrar.current();
        let user = find_user(&registry, association, exchange.parameter(1))?;
        self.json_of(exchange, &ChangedJson::from(describe(user))).await
    }

    pub(super) async fn rotate_secret(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let (association, access_key) = (association_key(exchange)?, &exchange.parameter(1).to_owned());
        let secret = self
            .registrar
            .rotate_secret(association, access_key, None, exchange.author())
            .await?;
        let keys = KeysJson {
            association_key: association,
            access_key,
            secret_key: &secret,
        };
        self.json_of(exchange, &keys).await
    }

    pub(super) async fn delete_user(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let delete = RegistryCommand::DeleteUser {
            association: association_key(exchange)?,
            access_key: exchange.parameter(1).to_owned(),
        };
        self.registrar.submit_by(exchange.author(), delete).await?;
        self.no_content(exchange).await
    }
}
