//! Table of the routes for the operator. Webhooks and each kind of resource add their own.

use std::sync::LazyLock;

use super::Admin;
use crate::accounts::import::IMPORT_QUERY;
use crate::events::OPERATOR_HISTORY_QUERY;
use crate::request::pages::PageRequest;
use crate::router::{GET, Relay, Route, RouteRules};
use crate::routes::send_web_file;
use crate::{resources, webhooks};

/// Routes for the operator.
pub(crate) static OPERATOR_ROUTES: LazyLock<Vec<Route<Admin>>> = LazyLock::new(|| {
    let subjects = [
        pages(),
        associations(),
        cluster(),
        webhooks::operator::routes(RULES),
        resources::operator_routes(RULES),
    ];
    subjects.into_iter().flatten().collect()
});

const RULES: RouteRules = RouteRules::new("admin");

const DOCUMENT: &str = "/openapi.json";
const DOCUMENT_PAGE: &str = "/docs";
const SIGN_ON: &str = "/admin/oidc";

/// Returns true for the paths of pages, documents and single sign-on, which need no token.
pub(super) fn is_public(path: &str) -> bool {
    matches!(path, "/" | DOCUMENT | DOCUMENT_PAGE)
        || path.starts_with("/web/")
        || path == SIGN_ON
        || path.starts_with("/admin/oidc/")
}

fn pages() -> Vec<Route<Admin>> {
    vec![
        RULES.open(GET, "/", async |_, exchange| {
            filegrid_web::send_start_page(exchange, "console.html").await
        }),
        RULES.open(GET, "/web/{file}", send_web_file),
        RULES.open(GET, DOCUMENT, Admin::openapi),
        RULES.open(GET, DOCUMENT_PAGE, Admin::docs),
        RULES.open(GET, SIGN_ON, Admin::list_sign_ons),
        RULES
            .any_query()
            .open("GET", "/admin/oidc/{id}", Admin::begin_sign_on),
        RULES
            .any_query()
            .open("GET", "/admin/oidc/{id}/callback", Admin::finish_sign_on),
    ]
}

fn associations() -> Vec<Route<Admin>> {
    let below = |path: &str| format!("/admin/associations/{{key}}{path}");
    let (association, user) = (&below(""), &below("/users/{access_key}"));
    let account = &below("/accounts/{id}");
    let reads = |names| RULES.compatible(names);
    let accounts = RULES.only(&["cursor", "limit", "username"]);
    let bin = RouteRules {
        relay: Relay::Request,
        ..RULES
    };
    vec![
        reads(PageRequest::NAMES).open(GET, "/admin/associations", Admin::list_associations),
        reads(&[]).open("POST", "/admin/associations", Admin::create_association),
        reads(&["wait"]).open(GET, association, Admin::get_association),
        reads(&[]).open("PATCH", association, Admin::update_association),
        reads(&["force"]).open("DELETE", association, Admin::delete_association),
        reads(PageRequest::NAMES).open(GET, &below("/users"), Admin::list_users),
        reads(&[]).open("POST", &below("/users"), Admin::create_user),
        reads(&[]).open(GET, user, Admin::get_user),
        reads(&[]).open("PATCH", user, Admin::update_user),
        reads(&[]).open("DELETE", user, Admin::delete_user),
        reads(&[]).open("POST", &format!("{user}/rotate"), Admin::rotate_secret),
        bin.paged().open(GET, &below("/bin"), Admin::list_bin),
        bin.open("DELETE", &below("/bin"), Admin::empty_bin),
        bin.open("POST", &below("/bin/undo"), Admin::undo_from_bin),
        bin.open("DELETE", &below("/bin/{id}"), Admin::delete_from_bin),
        bin.open("POST", &below("/bin/{id}/restore"), Admin::restore_from_bin),
        accounts.open(GET, &below("/accounts"), Admin::list_accounts),
        RULES.open("POST", &below("/accounts"), Admin::create_account),
        RULES
            .only(IMPORT_QUERY)
            .open("POST", &below("/accounts/import"), Admin::import_accounts),
        RULES.open(GET, &below("/roles"), Admin::list_roles),
        RULES.open("POST", &below("/setup"), Admin::issue_setup_url),
        RULES.open(GET, account, Admin::get_account),
        RULES.open("PATCH", account, Admin::update_account),
        RULES.open("POST", &format!("{account}/dependents"), Admin::update_account),
        RULES.open("POST", &format!("{user}/dependents"), Admin::update_user),
        RULES.open("DELETE", account, Admin::delete_account),
        RULES.open(
            GET,
            &below("/accounts/{id}/dependents"),
            Admin::serve_dependents_of_account,
        ),
        RULES.open(
            "POST",
            &below("/accounts/{id}/dependents/take-over"),
            Admin::serve_dependents_of_account,
        ),
        RULES.open(
            GET,
            &below("/users/{access_key}/dependents"),
            Admin::serve_dependents_of_user,
        ),
        RULES.open(
            "POST",
            &below("/users/{access_key}/dependents/take-over"),
            Admin::serve_dependents_of_user,
        ),
        RULES.open(
            "POST",
            &below("/accounts/{id}/invitation"),
            Admin::invite_to_account,
        ),
        RULES.open(
            "DELETE",
            &below("/accounts/{id}/invitation"),
            Admin::withdraw_invitation,
        ),
        RULES.open(GET, &below("/connection"), Admin::describe_connection),
        RULES
            .only(&["match"])
            .open(GET, "/admin/accounts", Admin::find_accounts),
        RULES.paged().open(GET, "/admin/shares", Admin::list_shares),
        RULES.open("POST", "/admin/shares/revoke", Admin::revoke_share),
        RULES.open("DELETE", "/admin/shares/{id}", Admin::delete_share),
    ]
}

fn cluster() -> Vec<Route<Admin>> {
    let process = RouteRules {
        is_for_process: true,
        ..RULES
    };
    let (lost, sessions) = (
        RULES.only(&["cursor", "Cursor"]),
        process.only(PageRequest::NAMES),
    );
    vec![
        RULES.open(GET, "/admin/me", Admin::describe_caller),
        process.open(GET, "/admin/status", Admin::read_status),
        RULES.open(GET, "/admin/nodes", Admin::list_nodes),
        RULES.open(GET, "/admin/nodes/{id}", Admin::get_node),
        RULES.open("PATCH", "/admin/nodes/{id}", Admin::update_node),
        RULES
            .only(&["nodeOnly"])
            .open(GET, "/admin/nodes/{id}/may-stop", Admin::check_stop),
        RULES.open(GET, "/admin/cluster-version", Admin::read_cluster_version),
        RULES.open(
            "POST",
            "/admin/cluster-version/raise",
            Admin::raise_cluster_version,
        ),
        RULES.open("POST", "/admin/clock/confirm", Admin::confirm_clock),
        process.open("POST", "/admin/registry/confirm", Admin::confirm_registry),
        RULES.open(GET, "/admin/backups", Admin::read_backups),
        RULES.open("POST", "/admin/backups/reclaim", Admin::reclaim_buckets),
        lost.open(GET, "/admin/lost", Admin::list_lost),
        sessions.open(GET, "/admin/sessions", Admin::list_sessions),
        process.open("DELETE", "/admin/sessions/{id}", Admin::end_session),
        RULES
            .only(OPERATOR_HISTORY_QUERY)
            .open(GET, "/admin/history", Admin::read_history),
        RULES
            .only(crate::events::OPERATOR_TRAFFIC_QUERY)
            .open(GET, "/admin/traffic", Admin::read_traffic),
        RULES
            .only(&["association"])
            .open(GET, "/admin/jobs", Admin::list_jobs),
        process.open(GET, "/admin/failures", Admin::list_failures),
        RULES.open(GET, "/admin/secrets-keys", Admin::list_secrets_keys),
        RULES.open("POST", "/admin/secrets-keys/{id}/use", Admin::use_secrets_key),
        RULES.open(GET, "/admin/operators", Admin::list_operators),
        RULES.open("POST", "/admin/operators", Admin::create_operator),
        RULES.open(GET, "/admin/operators/{name}", Admin::get_operator),
        RULES.open("DELETE", "/admin/operators/{name}", Admin::delete_operator),
    ]
}
