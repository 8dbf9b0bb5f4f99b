//! Table of the routes for clients. Webhooks and each kind of resource add their own.

use std::sync::LazyLock;

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_http::exchange::Exchange;

use crate::accounts::import::IMPORT_QUERY;
use crate::events::HISTORY_QUERY;
use crate::response::empty;
use crate::router::{GET, Query, Relay, Route, RouteRules};
use crate::{Api, configurations, dependents, me, resources, roles, users, webhooks};

/// Routes for clients. The router tries them in this order, so uploads and downloads are first.
pub(crate) static ROUTES: LazyLock<Vec<Route<Api>>> = LazyLock::new(|| {
    let subjects = [
        transfers(),
        tree(),
        logins(),
        pages(),
        accounts(),
        roles::routes(),
        me::routes(),
        users::routes(),
        dependents::routes(),
        webhooks::routes(),
        resources::client_routes(),
        configurations::routes(),
        visitors(),
    ];
    subjects.into_iter().flatten().collect()
});

/// Returns the rules of a route for files, which only the home node has.
fn files(operation: &'static str, scopes: &'static [Scope]) -> RouteRules {
    RouteRules::relayed(operation, scopes).compatible(&[])
}

fn transfers() -> Vec<Route<Api>> {
    let upload = files("upload", &[Scope::FileCreate]);
    let unfinished = RouteRules::managing("uploads", &[Scope::FileCreate, Scope::FileDelete]);
    let links = files("links", &[Scope::LinkCreate]);
    let single = files("download", &[Scope::FileRead, Scope::Edge]).compatible(&["path"]);
    let multi = files("download", &[Scope::FileRead]).compatible(&["id", "release"]);
    // Their handlers relay the requests, because only they can read the association in the URL.
    let secret_url = |operation| RouteRules::new(operation).any_query();
    vec![
        upload.files("POST", "/api/upload", Api::upload),
        // A misspelt `path` would misplace the file.
        upload
            .only(&["path", "location"])
            .files("POST", "/api/uploads", Api::create_upload),
        secret_url("upload").open("HEAD, PATCH, DELETE", "/api/uploads/{upload}", Api::serve_upload),
        links.local().user("POST", "/api/links", Api::create_link),
        links.files("DELETE", "/api/links/{id}", Api::revoke_link),
        secret_url("link").open("GET, HEAD, PUT, POST", "/l/{link}", Api::serve_link),
        single.files("GET, HEAD, POST", "/api/download/single", Api::download),
        files("prepare", &[Scope::FileRead]).files("POST", "/api/download/prepare", Api::prepare),
        multi.files("GET, HEAD, POST", "/api/download/multi", Api::download_prepared),
        RouteRules::relayed("uploads", &[Scope::FileCreate]).files(
            "POST",
            "/api/upload/settle",
            Api::settle_upload,
        ),
        unfinished.paged().files(GET, "/uploads", Api::list_uploads),
        unfinished.files("DELETE", "/uploads/{id}", Api::cancel_upload),
    ]
}

fn tree() -> Vec<Route<Api>> {
    let list = files("list", &[Scope::FileList]);
    let bin = RouteRules::relayed("bin", &[Scope::FileDelete]);
    let events = RouteRules {
        relay: Relay::Stream,
        query: Query::Only(&["cursor", "limit", "wait", "types", "paths", "exclude"]),
        ..RouteRules::relayed("events", &[Scope::EventRead])
    };
    // Accounts need no scope for their own events.
    let history = RouteRules::relayed("history", &[]).only(HISTORY_QUERY);
    vec![
        list.files("POST", "/api/list/files", Api::list_files),
        list.files("POST", "/api/list/dirs", Api::list_dirs),
        list.files("POST", "/api/list/entries", Api::list_entries),
        // The metadata cluster has the tree of every association.
        list.local().user("POST", "/api/list/tree", Api::list_tree),
        files("mkdir", &[Scope::FileCreate]).files("POST", "/api/mkdir", Api::make_dir),
        files("move", &[Scope::FileRename]).files("POST", "/api/move", Api::move_files),
        files("copy", &[Scope::FileCreate]).files("POST", "/api/copy", Api::copy_files),
        files("delete", &[Scope::FileDelete]).files("POST", "/api/delete", Api::delete),
        bin.paged().files(GET, "/bin", Api::list_bin),
        bin.files("DELETE", "/bin", Api::empty_bin),
        bin.files("POST", "/bin/undo", Api::undo_from_bin),
        bin.files("DELETE", "/bin/{id}", Api::delete_from_bin),
        bin.files("POST", "/bin/{id}/restore", Api::restore_from_bin),
        events.user(GET, "/events", Api::read_events),
        history.files(GET, "/history", Api::read_history),
        RouteRules::relayed("history", &[Scope::HistoryRead])
            .only(crate::events::TRAFFIC_QUERY)
            .user(GET, "/traffic", Api::read_traffic),
        // The handler shows each kind of job to those who have its scope.
        RouteRules::relayed("jobs", &[]).user(GET, "/jobs", Api::list_jobs),
    ]
}

fn logins() -> Vec<Route<Api>> {
    let rules = |operation| RouteRules::new(operation).compatible(&[]);
    vec![
        rules("login").open("POST", "/apiaccess/auth", Api::login),
        rules("login").open("POST", "/apiaccess/login", Api::login_account),
        rules("login").user("POST", "/apiaccess/renew", Api::renew_token),
        RouteRules::new("login").open("POST", "/apiaccess/reset", Api::request_reset),
        RouteRules::new("login").open("POST", "/apiaccess/password", Api::accept_invitation),
        RouteRules::new("login").open("POST", "/apiaccess/setup", Api::set_up),
        RouteRules::new("logout").open("GET", "/apiaccess/oidc/{id}/logout", Api::sign_off),
        rules("logout").open("POST", "/apiaccess/logout", Api::logout),
        RouteRules::new("login")
            .only(&["association"])
            .open(GET, "/apiaccess/oidc", Api::list_sign_ons),
        RouteRules::new("login")
            .only(&["association"])
            .open(GET, "/apiaccess/brand", Api::show_login_brand),
        // Providers add parameters of their own.
        RouteRules::new("login")
            .any_query()
            .open("GET", "/apiaccess/oidc/{id}", Api::begin_sign_on),
        RouteRules::new("login").any_query().open(
            "GET",
            "/apiaccess/oidc/{id}/callback",
            Api::finish_sign_on,
        ),
        rules("keys").open(GET, "/.well-known/jwks.json", Api::jwks),
    ]
}

fn pages() -> Vec<Route<Api>> {
    let (page, docs) = (RouteRules::new("page"), RouteRules::new("docs"));
    vec![
        page.any_query().open(GET, "/", async |_, exchange| {
            filegrid_web::send_start_page(exchange, "index.html").await
        }),
        // People guess this address.
        page.any_query().open(GET, "/login", async |api: &Api, exchange| {
            exchange
                .reply(empty(api.head(exchange, 303).field("Location", "/")))
                .await
        }),
        page.open(GET, "/web/{file}", send_web_file),
        docs.open(GET, "/openapi.json", Api::openapi),
        docs.open(GET, "/docs", Api::docs),
    ]
}

fn accounts() -> Vec<Route<Api>> {
    // Every node has the registry.
    let needs = |scopes| RouteRules::managing("accounts", scopes).local().compatible(&[]);
    let strict = |scopes| RouteRules::managing("accounts", scopes).local();
    vec![
        needs(&[Scope::AccountCreate]).user("POST", "/ftpaccounts/create", Api::create_account),
        strict(&[Scope::AccountCreate]).only(IMPORT_QUERY).user(
            "POST",
            "/ftpaccounts/import",
            Api::import_accounts,
        ),
        needs(&[Scope::AccountList]).user(GET, "/ftpaccounts", Api::list_accounts),
        needs(&[Scope::AccountList]).user(GET, "/ftpaccounts/list", Api::list_accounts),
        needs(&[Scope::AccountUpdate]).user("PATCH", "/ftpaccounts", Api::update_account),
        needs(&[Scope::AccountGet]).user(GET, "/ftpaccounts/id/{id}", Api::get_account),
        needs(&[Scope::AccountDelete]).user("DELETE", "/ftpaccounts/id/{id}", Api::delete_account),
        strict(&[Scope::AccountUpdate]).user(
            "POST",
            "/ftpaccounts/id/{id}/invitation",
            Api::invite_to_account,
        ),
        strict(&[Scope::AccountUpdate]).user(
            "DELETE",
            "/ftpaccounts/id/{id}/invitation",
            Api::withdraw_invitation,
        ),
        strict(&[Scope::AccountGet]).user(GET, "/ftpaccounts/id/{id}/passwords", Api::list_passwords_of),
        strict(&[Scope::AccountUpdate]).user(
            "DELETE",
            "/ftpaccounts/id/{id}/passwords/{password}",
            Api::delete_password_of,
        ),
        RouteRules::managing("accounts", &[Scope::AccountList])
            .paged()
            .user(GET, "/ftpaccounts/usage", Api::list_usage),
        RouteRules::managing("accounts", &[Scope::AccountList])
            .only(crate::accounts::SEARCH_QUERY)
            .user(GET, "/ftpaccounts/search", Api::search_accounts),
    ]
}

/// Returns the routes for the visitors of share links.
fn visitors() -> Vec<Route<Api>> {
    // Their handlers relay the requests, because only they can find the association of the link.
    let rules = RouteRules::new("request");
    let (entries, files) = (
        rules.only(&["path", "cursor", "sort", "descending"]),
        rules.only(&["path"]),
    );
    vec![
        rules
            .any_query()
            .open("GET, HEAD, POST", "/s/{share}", Api::serve_share),
        rules.open(GET, "/s/{share}/info", Api::describe_to_visitor),
        rules.open("POST", "/s/{share}/password", Api::unlock_share),
        entries.open(GET, "/s/{share}/entries", Api::list_shared),
        files.open(GET, "/s/{share}/files", Api::download_shared),
        rules.open("POST", "/s/{share}/directories", Api::make_shared_dir),
        rules.open("PUT", "/s/{share}/{name}", Api::put_shared),
    ]
}

/// Sends a file of the web client or the console.
pub(crate) async fn send_web_file<S>(_: &S, exchange: &mut Exchange) -> Result<(), Error> {
    let name = exchange.parameter(0).to_owned();
    filegrid_web::send_file(exchange, &name).await
}
