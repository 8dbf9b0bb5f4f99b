//! Every kind of revocation ends a running transfer, and refuses the next request of an open session.

use std::time::Instant;

use serde_json::{Value, json};

use crate::matrix::run::{Cell, Run, TIMEOUT};
use crate::matrix::table::Column;
use crate::matrix::trial::{LONG_BYTES, NAME, SENT_BYTES, Transfer, Trial, trickle_until_refused};
use crate::matrix::user::Rights;
use crate::matrix::way::{Download, Login, Verb, Way};
use crate::matrix::ways::Client;
use crate::matrix::ways::http::{Http, string};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Revocation {
    UserDeleted,
    UserDisabled,
    UserExpired,
    ScopeLost(&'static str),
    RootChanged,
    /// New password or secret key, or the end of another [`Proof`](crate::matrix::way::Proof).
    SecretChanged,
    Logout,
    AssociationDisabled,
    NetworkExcluded,
    EndedByOperator,
    LinkDeleted,
    ShareDisabled,
    /// A link for uploads becomes one for downloads, or the reverse.
    ShareReversed,
    SharePasswordSet,
}

#[derive(Debug)]
enum Case {
    /// The client continues its transfer slowly.
    During(Revocation),
    /// The client sends the rest of its upload at once.
    JustBeforeCommit(Revocation),
    /// The client has logged in, and then sends its request.
    AfterLogin(Revocation),
}

#[test]
#[ignore = "slow"]
fn revocation_ends_what_has_begun() {
    Run::of(Column::Revocation)
        .threads(32)
        .test_cases(cases, revocation);
}

fn cases(way: &Way) -> Vec<Case> {
    use Revocation::*;
    let of_link: &[_] = match way.login {
        Login::SignedLink | Login::NamedLink => &[LinkDeleted],
        Login::Share => &[LinkDeleted, ShareDisabled, ShareReversed, SharePasswordSet],
        _ => &[],
    };
    let direct = of_link.iter().copied().chain([UserDeleted]);
    if !way.is_transfer() {
        return direct.map(Case::AfterLogin).collect();
    }
    let mut kinds: Vec<_> = direct.clone().collect();
    kinds.extend([
        UserDisabled,
        RootChanged,
        AssociationDisabled,
        NetworkExcluded,
        EndedByOperator,
    ]);
    kinds.extend(way.all_scopes().into_iter().map(ScopeLost));
    kinds.extend((!way.login.needs_account()).then_some(UserExpired));
    // The secret URL of a link or a resumable upload outlives the login that has created it.
    if !way.has_secret_url() {
        kinds.push(SecretChanged);
        kinds.extend((way.login == Login::Session).then_some(Logout));
    }
    let at_commit = direct
        .filter(|_| way.verb == Verb::Upload)
        .map(Case::JustBeforeCommit);
    kinds.into_iter().map(Case::During).chain(at_commit).collect()
}

fn revocation(cell: &Cell, case: Case) {
    let mut trial = cell.trial();
    let job = trial.job_with(NAME, if cell.way.is_transfer() { LONG_BYTES } else { 100 });
    let client = trial.connect(&job);
    let browser = match &client {
        Client::Http(http) => Some(http.clone()),
        _ => None,
    };
    let revoke = |trial: &Trial, kind| revoke(trial, kind, browser.as_ref());
    trial.assert_no_effect(&job, |trial| {
        let kind = match case {
            Case::During(kind) | Case::JustBeforeCommit(kind) => kind,
            Case::AfterLogin(kind) => {
                revoke(trial, kind);
                return trial.way.take(client, &job);
            }
        };
        let transfer = trial.begin_transfer(client, &job);
        revoke(trial, kind);
        let refusal = match (transfer, case) {
            (Transfer::Download(download), _) => read_until_cut(download),
            (Transfer::Upload(mut upload), Case::During(_)) => {
                trickle_until_refused(&mut *upload, "the upload continues")
            }
            (Transfer::Upload(upload), _) => {
                let sent = upload.complete(&job.content[SENT_BYTES..]);
                sent.expect_err("the upload succeeds")
            }
        };
        // The owner checks the files.
        if matches!(
            kind,
            Revocation::AssociationDisabled | Revocation::NetworkExcluded
        ) {
            trial.site.set(&json!({"enabled": true, "allowedNetworks": null}));
        }
        Err(refusal)
    });
}

/// Revokes the right to a transfer. `browser` is the client if it speaks HTTP.
fn revoke(trial: &Trial, kind: Revocation, browser: Option<&Http>) {
    let Trial { way, site, user } = trial;
    let change_link = |method, fields| {
        site.owner
            .call(method, &user.link.as_ref().unwrap().resource, &fields);
    };
    match kind {
        Revocation::UserDeleted => drop(user.operator.call("DELETE", "", &Value::Null)),
        Revocation::UserDisabled => user.set(&json!({"enabled": false})),
        Revocation::UserExpired => user.set(&json!({"expiresAt": 1})),
        Revocation::ScopeLost(scope) => user.set(&Rights::all_but(way.login, scope).fields()),
        Revocation::RootChanged if user.is_account => user.set(&json!({"chroot": "/elsewhere"})),
        Revocation::RootChanged => user.set(&json!({"root": "/elsewhere"})),
        Revocation::SecretChanged => user.remove_proof(site),
        Revocation::Logout => drop(browser.unwrap().call("POST", "/apiaccess/logout", &Value::Null)),
        Revocation::AssociationDisabled => site.set(&json!({"enabled": false})),
        Revocation::NetworkExcluded => site.set(&json!({"allowedNetworks": ["192.0.2.0/24"]})),
        Revocation::EndedByOperator => {
            for session in site.sessions() {
                let target = format!("/admin/sessions/{}", string(&session["id"]));
                // The owner's upload of the fixture may be listed for a moment after its response.
                if let Err(refusal) = site.operator.below("").json("DELETE", &target, &Value::Null) {
                    assert!(refusal.contains("there is no session"), "{refusal}");
                }
            }
        }
        Revocation::LinkDeleted => change_link("DELETE", Value::Null),
        Revocation::ShareDisabled => change_link("PATCH", json!({"enabled": false})),
        Revocation::ShareReversed if matches!(way.verb, Verb::Upload | Verb::MakeDir) => {
            change_link("PATCH", json!({"access": "read"}))
        }
        Revocation::ShareReversed => change_link("PATCH", json!({"access": "upload"})),
        Revocation::SharePasswordSet => change_link("PATCH", json!({"password": "open sesame"})),
    }
}

/// Reads a slow download, which must fail long before its end. Returns the cause.
fn read_until_cut(mut download: Download) -> String {
    let started = Instant::now();
    loop {
        match download.read(&mut [0; 8192]) {
            Ok(0) => panic!("the download is complete"),
            Ok(_) => assert!(started.elapsed() < TIMEOUT, "the download continues"),
            Err(error) => return error.to_string(),
        }
    }
}
