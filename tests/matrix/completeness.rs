//! Every route, method and command that the server offers has a row, or is listed here with a reason.

use std::collections::BTreeSet;

use filegrid_harness::Server;
use filegrid_harness::ftp::Ftp;
use filegrid_harness::sftp::{NAME, Sftp, UNSUPPORTED, server};
use filegrid_sftp::field_reader::FieldReader;
use serde_json::Value;

use super::table::TABLE;
use super::ways::sftp::{EXTENDED, REQUESTS};

/// Operations that neither read nor change a file.
///
/// A line has several methods of a path, or commands of a protocol.
const WITHOUT_FILES: &str = "
    POST /apiaccess/auth
    POST /apiaccess/login
    POST /apiaccess/renew
    POST /apiaccess/logout
    GET /.well-known/jwks.json
    GET /apiaccess/oidc
    GET /apiaccess/oidc/{id}
    GET /apiaccess/oidc/{id}/callback
    GET /apiaccess/oidc/{id}/logout
    POST /apiaccess/reset
    POST /apiaccess/password
    POST /apiaccess/setup
    GET /apiaccess/brand
    POST /admin/associations/{key}/setup
    POST /targets/host/check
    POST /providers/{id}/keep-accounts
    POST /ftpaccounts/id/{id}/invitation
    DELETE /ftpaccounts/id/{id}/invitation
    GET /ftpaccounts/id/{id}/passwords
    DELETE /ftpaccounts/id/{id}/passwords/{password}
    GET /ftpaccounts/id/{id}/dependents
    POST /ftpaccounts/id/{id}/dependents
    POST /ftpaccounts/id/{id}/dependents/take-over
    GET /users/{access_key}/dependents
    POST /users/{access_key}/dependents
    POST /users/{access_key}/dependents/take-over
    POST /admin/associations/{key}/accounts/{id}/invitation
    DELETE /admin/associations/{key}/accounts/{id}/invitation
    GET /admin/associations/{key}/accounts/{id}/dependents
    POST /admin/associations/{key}/accounts/{id}/dependents
    POST /admin/associations/{key}/accounts/{id}/dependents/take-over
    GET /admin/associations/{key}/users/{access_key}/dependents
    POST /admin/associations/{key}/users/{access_key}/dependents
    POST /admin/associations/{key}/users/{access_key}/dependents/take-over
    GET POST /roles
    GET PATCH DELETE /roles/{name}
    POST /roles/{name}/dependents
    POST /ftpaccounts/import
    GET /admin/associations/{key}/roles
    POST /admin/associations/{key}/accounts/import
    POST /providers/ldap/test
    POST /providers/{id}/refresh
    GET POST /providers
    GET PATCH DELETE /providers/{id}
    GET POST /providers/{id}/dependents
    POST /providers/{id}/dependents/take-over
    POST /providers/{id}/test
    GET PATCH /me
    GET POST /me/passwords
    DELETE /me/passwords/{id}
    POST DELETE /me/totp
    POST /me/totp/confirm
    GET POST /users
    GET PATCH DELETE /users/{access_key}
    POST /users/{access_key}/rotate
    GET POST /brands
    GET PATCH DELETE /brands/{id}
    GET /login
    GET /
    GET /web/{file}
    GET /openapi.json
    GET /docs
    POST /ftpaccounts/create
    GET PATCH /ftpaccounts
    GET /ftpaccounts/list
    GET /ftpaccounts/usage
    GET /ftpaccounts/search
    GET DELETE /ftpaccounts/id/{id}
    DELETE /api/links/{id}
    POST /api/upload/settle
    GET /uploads
    DELETE /uploads/{id}
    GET /shares
    GET PATCH DELETE /shares/{id}
    GET /s/{share}/info
    POST /s/{share}/password
    GET POST /keys
    GET PATCH DELETE /keys/{id}
    GET /admin/keys
    GET /admin/keys/{id}
    GET POST /targets
    GET PATCH DELETE /targets/{id}
    POST /targets/{id}/test
    GET POST /admin/associations
    GET PATCH /admin/associations/{key}
    GET POST /admin/associations/{key}/users
    GET PATCH DELETE /admin/associations/{key}/users/{access_key}
    POST /admin/associations/{key}/users/{access_key}/rotate
    GET POST /admin/associations/{key}/accounts
    GET PATCH DELETE /admin/associations/{key}/accounts/{id}
    GET /admin/associations/{key}/connection
    GET /admin/accounts
    GET /admin/shares
    DELETE /admin/shares/{id}
    POST /admin/shares/revoke
    GET /admin/me
    GET /admin/oidc
    GET /admin/oidc/{id}
    GET /admin/oidc/{id}/callback
    GET POST /admin/providers
    GET PATCH DELETE /admin/providers/{id}
    POST /admin/providers/{id}/test
    GET /admin/status
    GET /admin/nodes
    GET PATCH /admin/nodes/{id}
    GET /admin/nodes/{id}/may-stop
    GET /admin/lost
    GET /admin/backups
    POST /admin/backups/protect
    POST /admin/backups/reclaim
    POST /admin/clock/confirm
    POST /admin/registry/confirm
    GET /admin/cluster-version
    POST /admin/cluster-version/raise
    GET /admin/secrets-keys
    POST /admin/secrets-keys/{id}/use
    GET POST /admin/targets
    GET PATCH DELETE /admin/targets/{id}
    POST /admin/targets/{id}/test
    GET /admin/sessions
    DELETE /admin/sessions/{id}
    GET /admin/failures
    GET /history
    GET /admin/history
    GET /traffic
    GET /admin/traffic
    GET /jobs
    GET /admin/jobs
    GET POST /admin/operators
    GET DELETE /admin/operators/{name}
    WebDAV OPTIONS
    FTP USER PASS ACCT REIN QUIT AUTH PBSZ PROT CCC HOST CLNT LANG SYST FEAT OPTS HELP NOOP
    FTP PWD XPWD PASV EPSV PORT EPRT TYPE MODE STRU ALLO ABOR AVBL
    SFTP REALPATH expand-path@openssh.com home-directory limits@openssh.com users-groups-by-id@openssh.com
    SFTP statvfs@openssh.com fstatvfs@openssh.com
";

/// Operations that manage background jobs.
///
/// Jobs reach files without a client. Their tests are in `events`, `targets` and `rest::deleted_association`.
const OF_JOBS: &str = "
    GET POST /webhooks
    GET PATCH DELETE /webhooks/{id}
    POST /webhooks/{id}/secret
    POST /webhooks/{id}/test
    GET /webhooks/{id}/deliveries
    POST /webhooks/{id}/deliveries/{delivery}/retry
    POST /webhooks/{id}/replay
    GET POST /mirrors
    GET PATCH DELETE /mirrors/{id}
    POST /mirrors/bucket/preview
    GET /mirrors/{id}/missing
    GET /mirrors/{id}/conflicts
    POST /mirrors/{id}/verify
    POST /mirrors/{id}/refresh
    POST /mirrors/{id}/confirm
    POST /mirrors/{id}/recover
    POST /mirrors/{id}/overwrite
    GET POST /retention
    GET PATCH DELETE /retention/{id}
    POST /retention/{id}/preview
    POST /retention/{id}/run
    GET /retention/{id}/runs
    GET /retention/{id}/runs/{run}
    DELETE /admin/associations/{key}
    GET /admin/webhooks
    GET /admin/webhooks/{id}
    GET /admin/webhooks/{id}/deliveries
    POST /admin/webhooks/{id}/deliveries/{delivery}/retry
    DELETE /flows/{id}/jobs/{job}
    POST /flows/{id}/jobs/{job}/retry
    POST /flows/{id}/jobs/{job}/confirm
    GET /admin/flows
    GET /admin/flows/{id}
    GET POST /expectations
    GET PATCH DELETE /expectations/{id}
    GET /admin/expectations
    GET /admin/expectations/{id}
    GET /admin/retention
    GET /admin/retention/{id}
    GET /admin/mirrors
    GET /admin/mirrors/{id}
    GET PUT DELETE /configurations/{name}
";

/// Operations that take the way `RESTORE` for entries of `GET /bin`. `backups::undo` tests them.
const OF_MANY_RESTORES: &str = "
    POST /bin/undo
    POST /admin/associations/{key}/bin/undo
";

#[test]
fn every_operation_on_files_has_a_row() {
    let server = server();
    let offered = [
        routes(&server),
        dav_methods(&server),
        ftp_commands(&server),
        sftp_requests(&server),
    ];
    let offered: BTreeSet<_> = offered.into_iter().flatten().collect();
    let rows = TABLE.iter().flat_map(|row| row.way.covers.iter().copied());
    let lines = rows.chain(
        [WITHOUT_FILES, OF_JOBS, OF_MANY_RESTORES]
            .into_iter()
            .flat_map(str::lines),
    );
    let known: BTreeSet<_> = lines.flat_map(operations).collect();
    let new: Vec<_> = offered.difference(&known).collect();
    assert!(
        new.is_empty(),
        "give these a row, or list them as operations without files: {new:#?}"
    );
    let gone: Vec<_> = known.difference(&offered).collect();
    assert!(gone.is_empty(), "the server does not offer these: {gone:#?}");
}

/// Expands `GET PATCH /path` and `FTP USER PASS` to single operations.
fn operations(line: &str) -> Vec<String> {
    match line.split_whitespace().collect::<Vec<_>>().as_slice() {
        [methods @ .., path] if path.starts_with('/') => {
            methods.iter().map(|method| format!("{method} {path}")).collect()
        }
        [protocol, commands @ ..] => commands.iter().map(|name| format!("{protocol} {name}")).collect(),
        [] => Vec::new(),
    }
}

/// Returns the routes of both OpenAPI documents, which other tests compare with the routers.
fn routes(server: &Server) -> Vec<String> {
    let documents = [
        server.request("", "GET", "/openapi.json", &[], b"").json(),
        server.ask_admin("", "GET", "/openapi.json", &Value::Null).json(),
    ];
    let mut routes = Vec::new();
    for (path, item) in documents
        .iter()
        .flat_map(|document| document["paths"].as_object().unwrap())
    {
        let methods = item
            .as_object()
            .unwrap()
            .iter()
            .filter(|(_, value)| value["responses"].is_object());
        routes.extend(methods.map(|(method, _)| format!("{} {path}", method.to_uppercase())));
    }
    routes
}

fn dav_methods(server: &Server) -> Vec<String> {
    let response = server.request("", "OPTIONS", "/dav/", &[], b"");
    operations(&format!(
        "WebDAV {}",
        response.field("allow").unwrap().replace(',', " ")
    ))
}

fn ftp_commands(server: &Server) -> Vec<String> {
    let help = Ftp::login(server).expect("HELP", 214);
    let lines = help.lines().filter(|line| !line.starts_with("214"));
    lines
        .flat_map(|line| operations(&format!("FTP {line}")))
        .collect()
}

/// Returns the extensions that the server announces, and the types of requests that it supports.
fn sftp_requests(server: &Server) -> Vec<String> {
    let mut sftp = Sftp::connect(server, NAME);
    sftp.send(&[1, 0, 0, 0, 3]);
    let version = sftp.packet().unwrap();
    let (mut extensions, mut names) = (FieldReader::new(&version[5..]), Vec::new());
    while !extensions.is_empty() {
        names.push(String::from_utf8_lossy(extensions.string().unwrap()).into_owned());
        extensions.string().unwrap();
    }
    for kind in 3..EXTENDED {
        // A request without fields is malformed if the server knows its type.
        if sftp.status(kind, |_| {}) != UNSUPPORTED {
            let name = REQUESTS.get(usize::from(kind) - 3);
            names.push(name.map_or_else(|| kind.to_string(), ToString::to_string));
        }
    }
    operations(&format!("SFTP {}", names.join(" ")))
}
