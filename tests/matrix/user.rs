//! API user or account under test, and its logins.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use filegrid_common::credentials;
use filegrid_harness::ftp::{Ftp, PASSWORD};
use filegrid_harness::scp::Scp;
use filegrid_harness::sftp::Sftp;
use serde_json::{Value, json};

use super::way::{Job, Login, Outcome, Verb, Way};
use super::ways::Client;
use super::ways::http::{Http, ORIGIN, string};

/// Scopes of a user with all rights.
pub(crate) const SCOPES: &[&str] = &[
    "file.create",
    "file.read",
    "file.list",
    "file.rename",
    "file.delete",
    "event.read",
    "link.create",
    "share.manage",
    "flow.manage",
];

/// Hashing the password of each account would take longer than all cells together.
static PASSWORD_HASH: LazyLock<String> = LazyLock::new(|| credentials::hash(PASSWORD).unwrap());

/// Kind of a user, with its rights.
#[derive(Debug, Clone)]
pub(crate) enum Rights {
    /// API user.
    Scopes(Vec<&'static str>),
    /// Account: `RW`, `RO` or `WO`.
    Account(&'static str),
}

impl Rights {
    /// Returns all rights, of an API user if that can log in.
    pub(crate) fn all_for(login: Login) -> Self {
        if login.needs_account() {
            return Self::Account("RW");
        }
        Self::Scopes(SCOPES.to_vec())
    }

    /// Returns the most rights that lack a scope.
    pub(crate) fn all_but(login: Login, scope: &str) -> Self {
        match scope {
            _ if !login.needs_account() => {
                Self::Scopes(SCOPES.iter().copied().filter(|own| *own != scope).collect())
            }
            "file.read" | "file.list" => Self::Account("WO"),
            _ => Self::Account("RO"),
        }
    }

    /// Returns the rights as fields of the operator's API.
    pub(crate) fn fields(&self) -> Value {
        match self {
            Self::Scopes(scopes) => json!({"scopes": scopes.join(" ")}),
            Self::Account(rights) => json!({"accessRights": rights}),
        }
    }
}

/// Signed link or share link.
pub(crate) struct Link {
    /// Request that has created it.
    settings: Value,
    url: String,
    /// Path of the API at which users change or delete it.
    pub(crate) resource: String,
}

pub(crate) struct User {
    /// AccessKey, or name of the account.
    pub(crate) name: String,
    pub(crate) is_account: bool,
    /// Operator, with the URL of the user as the base.
    pub(crate) operator: Http,
    /// Link that the user has created last.
    pub(crate) link: Option<Link>,
    /// Body of a login.
    credentials: Value,
}

impl User {
    /// Creates a user. `operator` has the URL of the association as the base.
    pub(crate) fn create(operator: &Http, association: &str, root: &str, rights: &Rights) -> Self {
        let (mut fields, is_account) = (rights.fields(), matches!(rights, Rights::Account(_)));
        let (name, url, credentials) = if is_account {
            fields["username"] = "anna".into();
            fields["chroot"] = root.into();
            fields["passwordHash"] = PASSWORD_HASH.as_str().into();
            let id = operator.call("POST", "/accounts", &fields)["id"].take();
            operator.keep_secret(PASSWORD);
            let credentials = json!({"username": format!("anna@{association}"), "password": PASSWORD});
            ("anna".to_owned(), format!("/accounts/{id}"), credentials)
        } else {
            fields["root"] = root.into();
            let keys = operator.call("POST", "/users", &fields);
            let (name, secret) = (string(&keys["accessKey"]), string(&keys["secretKey"]));
            operator.keep_secret(&secret);
            let credentials = json!({"AssociationKey": association, "AccessKey": name, "SecretKey": secret});
            (name.clone(), format!("/users/{name}"), credentials)
        };
        Self {
            name,
            is_account,
            operator: operator.below(&format!("{}{url}", operator.base)),
            link: None,
            credentials,
        }
    }

    /// Changes rights, settings or limits of the user.
    pub(crate) fn set(&self, fields: &Value) {
        self.operator.call("PATCH", "", fields);
    }

    /// Logs in, and returns a client that sends the token.
    pub(crate) fn with_token(&self) -> Http {
        let route = if self.is_account {
            "/apiaccess/login"
        } else {
            "/apiaccess/auth"
        };
        let anonymous = self.operator.anonymous();
        let token = string(&anonymous.call("POST", route, &self.credentials)["token"]);
        anonymous.with_secret("Authorization", "Bearer ", &token)
    }

    fn with_session(&self) -> Http {
        let browser = self.operator.anonymous().with("Origin", ORIGIN);
        let mut login = self.credentials.clone();
        login["session"] = true.into();
        let response = browser.json("POST", "/apiaccess/login", &login).unwrap();
        let cookie = response.field("set-cookie").unwrap().split(';').next().unwrap();
        browser.with_secret("Cookie", "filegrid_session=", cookie.split_once('=').unwrap().1)
    }

    /// Logs in for a way, or creates its link. Only the creation of a link may be refused.
    pub(crate) fn connect(&mut self, way: &Way, job: &Job) -> Outcome<Client> {
        let server = &*self.operator.server;
        let name = self.credentials["username"].as_str().unwrap_or_default();
        let http = match way.login {
            Login::Ftp => return Ok(Client::Ftp(Ftp::login_as(server, name))),
            Login::Ftps => {
                let mut ftp = Ftp::connect(server);
                ftp.secure(server);
                assert!(ftp.try_login(name));
                return Ok(Client::Ftp(ftp));
            }
            Login::Sftp => return Ok(Client::Sftp(Sftp::start_as(server, name))),
            Login::Scp => return Ok(Client::Scp(Scp::connect(server, name))),
            Login::Token => self.with_token(),
            Login::Session => self.with_session(),
            Login::Basic => with_password(&self.operator.anonymous(), name, PASSWORD),
            Login::SignedLink | Login::NamedLink | Login::Share => self.with_link(way, job)?,
            Login::Operator => self
                .operator
                .below(self.operator.base.split("/users/").next().unwrap()),
        };
        Ok(Client::Http(http.heavy_if(job.is_heavy)))
    }

    /// Returns a visitor of a link. Signed links are new, while visitors of equal paths share a link.
    fn with_link(&mut self, way: &Way, job: &Job) -> Outcome<Http> {
        let (directory, name) = job.split();
        let (route, settings) = match (way.login, way.verb) {
            (Login::Share, Verb::Upload) => ("/shares", json!({"access": "upload", "paths": [directory]})),
            (Login::Share, Verb::Zip) => ("/shares", json!({"paths": [job.parent()]})),
            (Login::Share, _) => ("/shares", json!({"paths": [directory]})),
            (Login::NamedLink, _) => (
                "/api/links",
                json!({"method": "upload", "paths": [directory], "fileName": name}),
            ),
            (_, Verb::Upload) => ("/api/links", json!({"method": "upload", "paths": [directory]})),
            (_, Verb::Zip) => ("/api/links", json!({"method": "zip", "paths": [job.parent()]})),
            _ => ("/api/links", json!({"method": "download", "paths": [job.path]})),
        };
        let is_shared = |link: &Link| way.login == Login::Share && link.settings == settings;
        if !self.link.as_ref().is_some_and(is_shared) {
            let created = self.with_token().json("POST", route, &settings)?.json();
            self.link = Some(Link {
                url: self.operator.secret_url(&string(&created["url"])),
                resource: format!("{route}/{}", string(&created["id"])),
                settings,
            });
        }
        Ok(self.operator.anonymous().below(&self.link.as_ref().unwrap().url))
    }
}

/// Returns a client that sends a password with each request.
pub(crate) fn with_password(http: &Http, name: &str, password: &str) -> Http {
    http.keep_secret(password);
    http.with_secret(
        "Authorization",
        "Basic ",
        &STANDARD.encode(format!("{name}:{password}")),
    )
}
