//! `/users`: API users, managed by their association.
//!
//! A caller sees those below its root. It changes, rotates and deletes only those without a scope that it lacks.

pub(crate) mod json;

use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::{Principal, Scope, Scopes};
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_common::registry::{AccountView, ApiUser, Guards, RegistryCommand, Rights};
use filegrid_http::exchange::Exchange;
use filegrid_tree::TreePath;

use self::json::{CreateRequest, KeysJson, NewUserJson, UpdateRequest, UserJson, describe, find_user};
use crate::accounts::{CallerGuards, parse_root};
use crate::control::require_control;
use crate::dependents::{is_preview, stopped_by};
use crate::request::body;
use crate::request::pages::PageRequest;
use crate::router::{GET, Route, RouteRules};
use crate::{Api, shown_root};

/// Returns the routes. Every node has the registry.
pub(crate) fn routes() -> Vec<Route<Api>> {
    let (rules, one) = (
        RouteRules::managing("users", &[Scope::UserManage]).local(),
        "/users/{access_key}",
    );
    vec![
        rules
            .only(PageRequest::NAMES)
            .user(GET, "/users", Api::list_users),
        rules.user("POST", "/users", Api::create_user),
        rules.user(GET, one, Api::get_user),
        rules.user("PATCH", one, Api::update_user),
        rules.user("POST", "/users/{access_key}/dependents", Api::update_user),
        rules.user("DELETE", one, Api::delete_user),
        rules.user("POST", "/users/{access_key}/rotate", Api::rotate_secret),
    ]
}

impl Api {
    async fn list_users(&self, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
        let (request, registry) = (PageRequest::parse(exchange.head())?, self.registrar.current());
        let after = request.after::<String>()?;
        let users = registry
            .association_state(principal.association)
            .into_iter()
            .flat_map(|state| state.users());
        let users = users.filter(|user| {
            Some(&user.access_key) > after.as_ref() && shown_root(&principal, &user.root).is_some()
        });
        let page = request.page(users.map(|user| shown(&principal, user)), |user| {
            user.id.to_owned()
        });
        self.json_of(exchange, &page).await
    }

    async fn create_user(&self, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
        let mut request: CreateRequest = body::read(exchange).await?;
        request.root = parse_root(&principal, "root", &request.root)?;
        require_granted(&principal, request.scopes, &request.root)?;
        let guards = self.guards_for(&principal, None, request.scopes)?;
        request.expires_at = request
            .expires_at
            .or(principal.owner_ends_ms(&self.registrar.current()));
        self.require_no_later_end(&principal, request.expires_at)?;
        let keys = request
            .create(&self.registrar, principal.association, guards, exchange.author())
            .await?;
        let user = self.visible_user(&principal, &keys.access_key)?;
        let created = NewUserJson {
            user: shown(&principal, &user),
            association_key: principal.association,
            secret_key: &keys.secret_key,
        };
        self.created(exchange, &created).await
    }

    async fn get_user(&self, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
        let user = self.visible_user(&principal, exchange.parameter(0))?;
        self.json_of(exchange, &shown(&principal, &user)).await
    }

    async fn update_user(&self, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
        let mut request: UpdateRequest = body::read(exchange).await?;
        let user = self.changeable_user(exchange, &principal)?;
        if request.expires_at.is_some() {
            self.require_no_later_end(&principal, request.expires_at)?;
        }
        request.root = request
            .root
            .map(|root| parse_root(&principal, "root", &root))
            .transpose()?;
        let scopes = request.scopes.unwrap_or(user.scopes);
        require_granted(&principal, scopes, request.root.as_ref().unwrap_or(&user.root))?;
        let gains_scopes = scopes.and(user.scopes) != scopes;
        let guards = gains_scopes
            .then(|| self.guards_for(&principal, Some(&user), scopes))
            .transpose()?;
        let update = request.into_command(user.association, &user.access_key, guards.flatten());
        if is_preview(exchange) {
            let stopped = stopped_by(&self.registrar, Some(&principal), user.association, &[update])?;
            return self.json_of(exchange, &stopped).await;
        }
        self.registrar.submit_by(exchange.author(), update).await?;
        self.get_user(exchange, principal).await
    }

    async fn rotate_secret(&self, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
        let user = self.changeable_user(exchange, &principal)?;
        let guards = self.guards_for(&principal, None, user.scopes)?;
        let secret = self
            .registrar
            .rotate_secret(user.association, &user.access_key, guards, exchange.author())
            .await?;
        let keys = KeysJson {
            association_key: user.association,
            access_key: &user.access_key,
            secret_key: &secret,
        };
        self.json_of(exchange, &keys).await
    }

    async fn delete_user(&self, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
        let user = self.changeable_user(exchange, &principal)?;
        let (association, access_key) = (user.association, user.access_key.clone());
        let delete = RegistryCommand::DeleteUser {
            association,
            access_key,
        };
        self.registrar.submit_by(exchange.author(), delete).await?;
        self.no_content(exchange).await
    }

    fn guards_for(
        &self,
        principal: &Principal,
        old: Option<&ApiUser>,
        scopes: Scopes,
    ) -> Result<Option<Box<Guards>>, Error> {
        CallerGuards::of(&self.registrar.current(), principal)?.for_user(old, scopes)
    }

    pub(crate) fn visible_user(
        &self,
        principal: &Principal,
        access_key: &str,
    ) -> Result<Arc<ApiUser>, Error> {
        let registry = self.registrar.current();
        let user = find_user(&registry, principal.association, access_key).ok();
        let user = user
            .filter(|user| shown_root(principal, &user.root).is_some())
            .cloned();
        user.ok_or_else(|| Error::NotFound(format!("the API user {access_key} does not exist")))
    }

    fn changeable_user(&self, exchange: &Exchange, principal: &Principal) -> Result<Arc<ApiUser>, Error> {
        let user = self.visible_user(principal, exchange.parameter(0))?;
        self.require_no_later_end(principal, user.expires_at)?;
        require_granted(principal, user.scopes, &user.root).map(|()| user)
    }

    /// Refuses an API user that outlasts the caller, or a key with an end date could lift it.
    fn require_no_later_end(&self, principal: &Principal, end_ms: Option<i64>) -> Result<(), Error> {
        let own_ms = principal.owner_ends_ms(&self.registrar.current());
        if own_ms.is_some_and(|own_ms| !(1..=own_ms).contains(&end_ms.unwrap_or(0))) {
            let detail = "expiresAt: you can manage only API users that expire no later than yours";
            return Err(Error::Forbidden(detail.to_owned()).with(ErrorCode::Forbidden.at("expiresAt")));
        }
        Ok(())
    }
}

/// Checks that the caller has all that these scopes allow below a root. `edge` includes some reading.
fn require_granted(principal: &Principal, scopes: Scopes, root: &str) -> Result<(), Error> {
    let management = scopes.and(Scopes::management());
    // Events, the history and jobs name the files below the root.
    let shows_names = principal.view.is_some() && management != Scopes::default();
    for scope in scopes.iter().chain(shows_names.then_some(Scope::FileList)) {
        principal.require_below(
            root,
            if scope == Scope::Edge {
                Scope::FileRead
            } else {
                scope
            },
        )?;
    }
    let view = AccountView::of_root(TreePath::from_walk(root), Rights::of_scopes(scopes));
    require_control(principal, &view, scopes)?;
    principal.require_grantable(management)
}

fn shown<'a>(principal: &Principal, user: &'a ApiUser) -> UserJson<'a> {
    let mut json = describe(user);
    json.root = shown_root(principal, &user.root).unwrap_or_default().into();
    // The names of operators may be mail addresses, and a row does not say if its creator is one.
    json.created_by = None;
    json
}
