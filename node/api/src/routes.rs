//! Table of the routes for API users.

use std::rc::Rc;

use filegrid_auth::{Principal, Scope};
use filegrid_http::exchange::Exchange;
use filegrid_lifecycle::mirrors::{MirrorRequest, MirrorSettings};
use filegrid_lifecycle::retention::RetentionSettings;
use filegrid_targets::TargetSettings;

use crate::Api;
use crate::router::{Handler, Handling, Parameters, Query, Route};
use crate::webhooks::DeliveryQuery;

/// Routes for API users.
pub(super) const ROUTES: &[Route<Api>] = &[
    Route {
        methods: "POST",
        path: "/api/upload",
        operation: "upload",
        query: Query::Compatible(&[]),
        is_relayed: true,
        handler: Handler::Scoped(&[Scope::FileCreate], |api, exchange, user, _| {
            Box::pin(api.upload(exchange, user))
        }),
    },
    Route {
        methods: "POST",
        path: "/api/uploads",
        operation: "upload",
        // A misspelt `path` would misplace the file.
        query: Query::Only(&["path"]),
        is_relayed: true,
        handler: Handler::Scoped(&[Scope::FileCreate], |api, exchange, user, _| {
            Box::pin(api.create_upload(exchange, user))
        }),
    },
    Route {
        methods: "HEAD, PATCH, DELETE",
        path: "/api/uploads/{upload}",
        operation: "upload",
        query: Query::Any,
        // The handler relays the requests, because only it can read the association in the URL.
        is_relayed: false,
        handler: Handler::Open(|api, exchange, parameters| Box::pin(api.serve_upload(exchange, parameters))),
    },
    Route {
        methods: "POST",
        path: "/api/links",
        operation: "links",
        query: Query::Compatible(&[]),
        is_relayed: false,
        handler: Handler::Scoped(&[Scope::LinkCreate], |api, exchange, user, _| {
            Box::pin(api.create_link(exchange, user))
        }),
    },
    Route {
        methods: "DELETE",
        path: "/api/links/{id}",
        operation: "links",
        query: Query::Compatible(&[]),
        is_relayed: true,
        handler: Handler::Scoped(&[Scope::LinkCreate], |api, exchange, user, parameters| {
            Box::pin(api.revoke_link(exchange, user, parameters))
        }),
    },
    Route {
        methods: "GET, HEAD, PUT, POST",
        path: "/l/{link}",
        operation: "link",
        query: Query::Any,
        // The handler relays the requests, because only it can read the association in the URL.
        is_relayed: false,
        handler: Handler::Open(|api, exchange, parameters| Box::pin(api.serve_link(exchange, parameters))),
    },
    Route {
        methods: "GET, HEAD, POST",
        path: "/api/download/single",
        operation: "download",
        query: Query::Compatible(&["path"]),
        is_relayed: true,
        handler: Handler::Scoped(&[Scope::FileRead, Scope::Edge], |api, exchange, user, _| {
            Box::pin(api.download(exchange, user))
        }),
    },
    Route {
        methods: "POST",
        path: "/api/download/prepare",
        operation: "prepare",
        query: Query::Compatible(&[]),
        is_relayed: true,
        handler: Handler::Scoped(&[Scope::FileRead], |api, exchange, user, _| {
            Box::pin(api.prepare(exchange, user))
        }),
    },
    Route {
        methods: "GET, HEAD, POST",
        path: "/api/download/multi",
        operation: "download",
        query: Query::Compatible(&["id"]),
        is_relayed: true,
        handler: Handler::Scoped(&[Scope::FileRead], |api, exchange, user, _| {
            Box::pin(api.download_prepared(exchange, user))
        }),
    },
    Route {
        methods: "POST",
        path: "/api/list/files",
        operation: "list",
        query: Query::Compatible(&[]),
        is_relayed: true,
        handler: Handler::Scoped(&[Scope::FileList], |api, exchange, user, _| {
            Box::pin(api.list_files(exchange, user))
        }),
    },
    Route {
        methods: "POST",
        path: "/api/list/dirs",
        operation: "list",
        query: Query::Compatible(&[]),
        is_relayed: true,
        handler: Handler::Scoped(&[Scope::FileList], |api, exchange, user, _| {
            Box::pin(api.list_dirs(exchange, user))
        }),
    },
    Route {
        methods: "POST",
        path: "/api/list/entries",
        operation: "list",
        query: Query::Compatible(&[]),
        is_relayed: true,
        handler: Handler::Scoped(&[Scope::FileList], |api, exchange, user, _| {
            Box::pin(api.list_entries(exchange, user))
        }),
    },
    Route {
        methods: "POST",
        path: "/api/list/tree",
        operation: "list",
        query: Query::Compatible(&[]),
        // The metadata cluster has the tree of every association.
        is_relayed: false,
        handler: Handler::Scoped(&[Scope::FileList], |api, exchange, user, _| {
            Box::pin(api.list_tree(exchange, user))
        }),
    },
    Route {
        methods: "POST",
        path: "/api/mkdir",
        operation: "mkdir",
        query: Query::Compatible(&[]),
        is_relayed: true,
        handler: Handler::Scoped(&[Scope::FileCreate], |api, exchange, user, _| {
            Box::pin(api.make_dir(exchange, user))
        }),
    },
    Route {
        methods: "POST",
        path: "/api/move",
        operation: "move",
        query: Query::Compatible(&[]),
        is_relayed: true,
        handler: Handler::Scoped(&[Scope::FileRename], |api, exchange, user, _| {
            Box::pin(api.move_files(exchange, user))
        }),
    },
    Route {
        methods: "POST",
        path: "/api/copy",
        operation: "copy",
        query: Query::Compatible(&[]),
        is_relayed: true,
        handler: Handler::Scoped(&[Scope::FileCreate], |api, exchange, user, _| {
            Box::pin(api.copy_files(exchange, user))
        }),
    },
    Route {
        methods: "POST",
        path: "/api/delete",
        operation: "delete",
        query: Query::Compatible(&[]),
        is_relayed: true,
        handler: Handler::Scoped(&[Scope::FileDelete], |api, exchange, user, _| {
            Box::pin(api.delete(exchange, user))
        }),
    },
    Route {
        query: Query::Only(&["cursor"]),
        ..bin("GET, HEAD", "/bin", |api, exchange, user, _| {
            Box::pin(api.list_bin(exchange, user))
        })
    },
    bin("DELETE", "/bin", |api, exchange, user, _| {
        Box::pin(api.empty_bin(exchange, user))
    }),
    bin("DELETE", "/bin/{id}", |api, exchange, user, parameters| {
        Box::pin(api.delete_from_bin(exchange, user, parameters))
    }),
    bin("POST", "/bin/{id}/restore", |api, exchange, user, parameters| {
        Box::pin(api.restore_from_bin(exchange, user, parameters))
    }),
    Route {
        methods: "POST",
        path: "/apiaccess/auth",
        operation: "login",
        query: Query::Compatible(&[]),
        is_relayed: false,
        handler: Handler::Open(|api, exchange, _| Box::pin(api.login(exchange))),
    },
    Route {
        methods: "POST",
        path: "/apiaccess/login",
        operation: "login",
        query: Query::Compatible(&[]),
        is_relayed: false,
        handler: Handler::Open(|api, exchange, _| Box::pin(api.login_account(exchange))),
    },
    Route {
        methods: "POST",
        path: "/apiaccess/renew",
        operation: "login",
        query: Query::Compatible(&[]),
        is_relayed: false,
        handler: Handler::Scoped(&[], |api, exchange, user, _| {
            Box::pin(api.renew_token(exchange, user))
        }),
    },
    Route {
        methods: "POST",
        path: "/apiaccess/logout",
        operation: "logout",
        query: Query::Compatible(&[]),
        is_relayed: false,
        handler: Handler::Open(|api, exchange, _| Box::pin(api.logout(exchange))),
    },
    Route {
        methods: "GET, HEAD",
        path: "/",
        operation: "page",
        query: Query::Any,
        is_relayed: false,
        handler: Handler::Open(|_, exchange, _| {
            Box::pin(filegrid_web::send_start_page(exchange, "index.html"))
        }),
    },
    Route {
        methods: "GET, HEAD",
        path: "/web/{file}",
        operation: "page",
        query: Query::Only(&[]),
        is_relayed: false,
        handler: Handler::Open(|_, exchange, parameters| {
            Box::pin(async move { filegrid_web::send_file(exchange, parameters.get(0)).await })
        }),
    },
    Route {
        methods: "GET, HEAD",
        path: "/.well-known/jwks.json",
        operation: "keys",
        query: Query::Compatible(&[]),
        is_relayed: false,
        handler: Handler::Open(|api, exchange, _| Box::pin(api.jwks(exchange))),
    },
    Route {
        methods: "GET, HEAD",
        path: "/openapi.json",
        operation: "docs",
        query: Query::Only(&[]),
        is_relayed: false,
        handler: Handler::Open(|api, exchange, _| Box::pin(api.openapi(exchange))),
    },
    Route {
        methods: "GET, HEAD",
        path: "/docs",
        operation: "docs",
        query: Query::Only(&[]),
        is_relayed: false,
        handler: Handler::Open(|api, exchange, _| Box::pin(api.docs(exchange))),
    },
    Route {
        methods: "POST",
        path: "/ftpaccounts/create",
        operation: "accounts",
        query: Query::Compatible(&[]),
        is_relayed: false,
        handler: Handler::Scoped(&[Scope::AccountCreate], |api, exchange, user, _| {
            Box::pin(api.create_account(exchange, user))
        }),
    },
    Route {
        methods: "GET, HEAD",
        path: "/ftpaccounts",
        operation: "accounts",
        query: Query::Compatible(&[]),
        is_relayed: false,
        handler: Handler::Scoped(&[Scope::AccountList], |api, exchange, user, _| {
            Box::pin(api.list_accounts(exchange, user))
        }),
    },
    Route {
        methods: "GET, HEAD",
        path: "/ftpaccounts/list",
        operation: "accounts",
        query: Query::Compatible(&[]),
        is_relayed: false,
        handler: Handler::Scoped(&[Scope::AccountList], |api, exchange, user, _| {
            Box::pin(api.list_accounts(exchange, user))
        }),
    },
    Route {
        methods: "PATCH",
        path: "/ftpaccounts",
        operation: "accounts",
        query: Query::Compatible(&[]),
        is_relayed: false,
        handler: Handler::Scoped(&[Scope::AccountUpdate], |api, exchange, user, _| {
            Box::pin(api.update_account(exchange, user))
        }),
    },
    Route {
        methods: "GET, HEAD",
        path: "/ftpaccounts/id/{id}",
        operation: "accounts",
        query: Query::Compatible(&[]),
        is_relayed: false,
        handler: Handler::Scoped(&[Scope::AccountGet], |api, exchange, user, parameters| {
            Box::pin(api.get_account(exchange, user, parameters))
        }),
    },
    Route {
        methods: "DELETE",
        path: "/ftpaccounts/id/{id}",
        operation: "accounts",
        query: Query::Compatible(&[]),
        is_relayed: false,
        handler: Handler::Scoped(&[Scope::AccountDelete], |api, exchange, user, parameters| {
            Box::pin(api.delete_account(exchange, user, parameters))
        }),
    },
    Route {
        methods: "GET, HEAD",
        path: "/events",
        operation: "events",
        query: Query::Only(&["cursor", "limit", "wait", "types", "paths", "exclude"]),
        is_relayed: true,
        handler: Handler::Scoped(&[Scope::EventRead], |api, exchange, user, _| {
            Box::pin(api.read_events(exchange, user))
        }),
    },
    webhooks("GET, HEAD", "/webhooks", |api, exchange, user, _| {
        Box::pin(api.list_webhooks(exchange, user))
    }),
    webhooks("POST", "/webhooks", |api, exchange, user, _| {
        Box::pin(api.create_webhook(exchange, user))
    }),
    webhooks("GET, HEAD", WEBHOOK, |api, exchange, user, parameters| {
        Box::pin(api.get_webhook(exchange, user, parameters))
    }),
    webhooks("PATCH", WEBHOOK, |api, exchange, user, parameters| {
        Box::pin(api.update_webhook(exchange, user, parameters))
    }),
    webhooks("DELETE", WEBHOOK, |api, exchange, user, parameters| {
        Box::pin(api.delete_webhook(exchange, user, parameters))
    }),
    webhooks("POST", WEBHOOK_SECRET, |api, exchange, user, parameters| {
        Box::pin(api.rotate_webhook_secret(exchange, user, parameters))
    }),
    webhooks("POST", WEBHOOK_TEST, |api, exchange, user, parameters| {
        Box::pin(api.test_webhook(exchange, user, parameters))
    }),
    Route {
        query: Query::Only(DeliveryQuery::NAMES),
        ..webhooks("GET, HEAD", DELIVERIES, |api, exchange, user, parameters| {
            Box::pin(api.list_deliveries(exchange, user, parameters))
        })
    },
    webhooks("POST", DELIVERY_RETRY, |api, exchange, user, parameters| {
        Box::pin(api.retry_delivery(exchange, user, parameters))
    }),
    webhooks("POST", WEBHOOK_REPLAY, |api, exchange, user, parameters| {
        Box::pin(api.replay_webhook(exchange, user, parameters))
    }),
    targets("GET, HEAD", "/targets", |api, exchange, user, _| {
        Box::pin(api.list_resources::<TargetSettings>(exchange, user))
    }),
    targets("POST", "/targets", |api, exchange, user, _| {
        Box::pin(api.create_resource::<TargetSettings>(exchange, user))
    }),
    targets("GET, HEAD", TARGET, |api, exchange, user, parameters| {
        Box::pin(api.get_resource::<TargetSettings>(exchange, user, parameters))
    }),
    targets("PATCH", TARGET, |api, exchange, user, parameters| {
        Box::pin(api.update_target(exchange, user, parameters))
    }),
    targets("DELETE", TARGET, |api, exchange, user, parameters| {
        Box::pin(api.delete_target(exchange, user, parameters))
    }),
    targets("POST", TARGET_TEST, |api, exchange, user, parameters| {
        Box::pin(api.test_target(exchange, user, parameters))
    }),
    mirrors("GET, HEAD", "/mirrors", |api, exchange, user, _| {
        Box::pin(api.list_resources::<MirrorSettings>(exchange, user))
    }),
    mirrors("POST", "/mirrors", |api, exchange, user, _| {
        Box::pin(api.create_resource::<MirrorSettings>(exchange, user))
    }),
    mirrors("GET, HEAD", MIRROR, |api, exchange, user, parameters| {
        Box::pin(api.get_resource::<MirrorSettings>(exchange, user, parameters))
    }),
    mirrors("PATCH", MIRROR, |api, exchange, user, parameters| {
        Box::pin(api.update_resource::<MirrorSettings>(exchange, user, parameters))
    }),
    mirrors("DELETE", MIRROR, |api, exchange, user, parameters| {
        Box::pin(api.delete_resource::<MirrorSettings>(exchange, user, parameters))
    }),
    Route {
        query: Query::Only(&["cursor"]),
        ..mirrors("GET, HEAD", MIRROR_MISSING, |api, exchange, user, parameters| {
            Box::pin(api.list_missing_objects(exchange, user, parameters))
        })
    },
    mirrors("POST", MIRROR_VERIFY, |api, exchange, user, parameters| {
        Box::pin(api.request_of_mirror(exchange, user, parameters, MirrorRequest::Verify))
    }),
    mirrors("POST", MIRROR_CONFIRM, |api, exchange, user, parameters| {
        Box::pin(api.request_of_mirror(exchange, user, parameters, MirrorRequest::ConfirmDeletes))
    }),
    Route {
        query: Query::Only(&["cursor"]),
        ..mirrors(
            "GET, HEAD",
            MIRROR_CONFLICTS,
            |api, exchange, user, parameters| Box::pin(api.list_conflicts(exchange, user, parameters)),
        )
    },
    mirrors("POST", MIRROR_RECOVER, |api, exchange, user, parameters| {
        Box::pin(api.request_of_mirror(exchange, user, parameters, MirrorRequest::Recover))
    }),
    mirrors("POST", MIRROR_OVERWRITE, |api, exchange, user, parameters| {
        Box::pin(api.request_of_mirror(exchange, user, parameters, MirrorRequest::Overwrite))
    }),
    retention("GET, HEAD", "/retention", |api, exchange, user, _| {
        Box::pin(api.list_resources::<RetentionSettings>(exchange, user))
    }),
    retention("POST", "/retention", |api, exchange, user, _| {
        Box::pin(api.create_resource::<RetentionSettings>(exchange, user))
    }),
    retention("GET, HEAD", RETENTION_RULE, |api, exchange, user, parameters| {
        Box::pin(api.get_resource::<RetentionSettings>(exchange, user, parameters))
    }),
    retention("PATCH", RETENTION_RULE, |api, exchange, user, parameters| {
        Box::pin(api.update_resource::<RetentionSettings>(exchange, user, parameters))
    }),
    retention("DELETE", RETENTION_RULE, |api, exchange, user, parameters| {
        Box::pin(api.delete_resource::<RetentionSettings>(exchange, user, parameters))
    }),
    Route {
        query: Query::Only(&["cursor"]),
        ..retention("POST", RETENTION_PREVIEW, |api, exchange, user, parameters| {
            Box::pin(api.preview_retention(exchange, user, parameters))
        })
    },
    retention("POST", RETENTION_START, |api, exchange, user, parameters| {
        Box::pin(api.run_retention(exchange, user, parameters))
    }),
    Route {
        query: Query::Only(&["cursor"]),
        ..retention("GET, HEAD", RETENTION_RUNS, |api, exchange, user, parameters| {
            Box::pin(api.list_retention_runs(exchange, user, parameters))
        })
    },
    Route {
        query: Query::Only(&["cursor"]),
        ..retention("GET, HEAD", RETENTION_RUN, |api, exchange, user, parameters| {
            Box::pin(api.get_retention_run(exchange, user, parameters))
        })
    },
    Route {
        query: Query::Only(&["cursor"]),
        ..shares("GET, HEAD", "/shares", |api, exchange, user, _| {
            Box::pin(api.list_shares(exchange, user))
        })
    },
    shares("POST", "/shares", |api, exchange, user, _| {
        Box::pin(api.create_share(exchange, user))
    }),
    shares("GET, HEAD", SHARE, |api, exchange, user, parameters| {
        Box::pin(api.get_share(exchange, user, parameters))
    }),
    shares("PATCH", SHARE, |api, exchange, user, parameters| {
        Box::pin(api.update_share(exchange, user, parameters))
    }),
    shares("DELETE", SHARE, |api, exchange, user, parameters| {
        Box::pin(api.delete_share(exchange, user, parameters))
    }),
    // The handlers of visitors relay the requests, because only they can find the association of the link.
    Route {
        query: Query::Any,
        ..Route::open("GET, HEAD, POST", "/s/{share}", |api, exchange, parameters| {
            Box::pin(api.serve_share(exchange, parameters))
        })
    },
    Route::open("GET, HEAD", "/s/{share}/info", |api, exchange, parameters| {
        Box::pin(api.describe_to_visitor(exchange, parameters))
    }),
    Route::open("POST", "/s/{share}/password", |api, exchange, parameters| {
        Box::pin(api.unlock_share(exchange, parameters))
    }),
    Route {
        query: Query::Only(&["path", "cursor"]),
        ..Route::open("GET, HEAD", "/s/{share}/entries", |api, exchange, parameters| {
            Box::pin(api.list_shared(exchange, parameters))
        })
    },
    Route {
        query: Query::Only(&["path"]),
        ..Route::open("GET, HEAD", "/s/{share}/files", |api, exchange, parameters| {
            Box::pin(api.download_shared(exchange, parameters))
        })
    },
    Route::open("PUT", "/s/{share}/{name}", |api, exchange, parameters| {
        Box::pin(api.put_shared(exchange, parameters))
    }),
];

const WEBHOOK: &str = "/webhooks/{id}";
const WEBHOOK_SECRET: &str = "/webhooks/{id}/secret";
const WEBHOOK_TEST: &str = "/webhooks/{id}/test";
const DELIVERIES: &str = "/webhooks/{id}/deliveries";
const DELIVERY_RETRY: &str = "/webhooks/{id}/deliveries/{delivery}/retry";
const WEBHOOK_REPLAY: &str = "/webhooks/{id}/replay";
const TARGET: &str = "/targets/{id}";
const TARGET_TEST: &str = "/targets/{id}/test";
const MIRROR: &str = "/mirrors/{id}";
const MIRROR_MISSING: &str = "/mirrors/{id}/missing";
const MIRROR_VERIFY: &str = "/mirrors/{id}/verify";
const MIRROR_CONFIRM: &str = "/mirrors/{id}/confirm";
const MIRROR_CONFLICTS: &str = "/mirrors/{id}/conflicts";
const MIRROR_RECOVER: &str = "/mirrors/{id}/recover";
const MIRROR_OVERWRITE: &str = "/mirrors/{id}/overwrite";
const RETENTION_RULE: &str = "/retention/{id}";
const RETENTION_PREVIEW: &str = "/retention/{id}/preview";
const RETENTION_START: &str = "/retention/{id}/run";
const RETENTION_RUNS: &str = "/retention/{id}/runs";
const RETENTION_RUN: &str = "/retention/{id}/runs/{run}";
const SHARE: &str = "/shares/{id}";

/// Function that handles the requests of API users.
type UserHandler = for<'a> fn(&'a Api, &'a mut Exchange, Rc<Principal>, Parameters) -> Handling<'a>;

/// Creates a route for the bin.
const fn bin(methods: &'static str, path: &'static str, handler: UserHandler) -> Route<Api> {
    Route::relayed(methods, path, "bin", &[Scope::FileDelete], handler)
}

/// Creates a route for webhooks.
const fn webhooks(methods: &'static str, path: &'static str, handler: UserHandler) -> Route<Api> {
    Route::relayed(methods, path, "webhooks", &[Scope::WebhookManage], handler)
}

/// Creates a route for storage targets.
const fn targets(methods: &'static str, path: &'static str, handler: UserHandler) -> Route<Api> {
    Route::relayed(methods, path, "targets", &[Scope::TargetManage], handler)
}

/// Creates a route for mirrors.
const fn mirrors(methods: &'static str, path: &'static str, handler: UserHandler) -> Route<Api> {
    Route::relayed(methods, path, "mirrors", &[Scope::MirrorManage], handler)
}

/// Creates a route for retention rules.
const fn retention(methods: &'static str, path: &'static str, handler: UserHandler) -> Route<Api> {
    Route::relayed(methods, path, "retention", &[Scope::RetentionManage], handler)
}

/// Creates a route for share links.
const fn shares(methods: &'static str, path: &'static str, handler: UserHandler) -> Route<Api> {
    Route::relayed(methods, path, "shares", &[Scope::ShareManage], handler)
}
