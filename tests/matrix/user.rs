//! API user or account under test, and its logins.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use filegrid_common::credentials;
use filegrid_harness::ftp::{Ftp, PASSWORD};
use filegrid_harness::identity_provider::{self, BegunLogin, cookie_of};
use filegrid_harness::scp::Scp;
use filegrid_harness::sftp::{Secret, Sftp, authority, own_key};
use filegrid_harness::{Response, totp};
use serde_json::{Value, json};

use super::site::{ROOT, Site};
use super::way::{Job, Login, Outcome, Proof, Verb, Way};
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
    /// Account with these `rights`, `folders` and `chroot`.
    Partial(Value),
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

    /// Returns the rules of a provider that gives everybody these rights.
    fn as_rules(&self) -> Value {
        let mut rule = json!({"group": "*", "chroot": ROOT});
        rule.as_object_mut()
            .unwrap()
            .append(self.fields().as_object_mut().unwrap());
        json!([rule])
    }

    /// Returns the rights as fields of the operator's API.
    pub(crate) fn fields(&self) -> Value {
        match self {
            Self::Scopes(scopes) => json!({"scopes": scopes.join(" ")}),
            Self::Account(rights) => json!({"accessRights": rights}),
            Self::Partial(fields) => fields.clone(),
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
    proof: Proof,
    /// Password for FTP and WebDAV.
    password: String,
    /// Recovery codes that are left.
    codes: Vec<Value>,
    /// ID of the app password or the provider.
    proof_id: String,
}

impl User {
    /// Creates a user. `operator` has the URL of the association as the base.
    pub(crate) fn create(operator: &Http, association: &str, root: &str, rights: &Rights) -> Self {
        let (mut fields, is_account) = (rights.fields(), !matches!(rights, Rights::Scopes(_)));
        let (name, url, credentials) = if is_account {
            fields["username"] = "anna".into();
            fields["chroot"] = fields["chroot"].as_str().unwrap_or(root).into();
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
            proof: Proof::Secret,
            password: PASSWORD.to_owned(),
            codes: Vec::new(),
            proof_id: String::new(),
        }
    }

    /// Creates the user of a way, with all that its login needs.
    pub(crate) fn for_way(site: &Site, way: &Way, rights: &Rights) -> Self {
        let mut user = Self::create(&site.operator, &site.key, ROOT, rights);
        match way.proof {
            Proof::Secret => {}
            Proof::AppPassword => {
                let created = user.change_me("POST", "/passwords", &json!({"name": "program"}));
                user.proof_id = string(&created["id"]);
                user.password = string(&created["password"]);
                user.operator.keep_secret(&user.password);
            }
            Proof::OwnKey => drop(user.change_me("PATCH", "", &json!({"rsaKey": own_key()}))),
            Proof::Certificate => user.set(&json!({"rsaKey": authority()})),
            Proof::Code => user.enrol(),
            Proof::Provider => user.move_to_provider(site, rights),
        }
        Self {
            proof: way.proof,
            ..user
        }
    }

    /// Sends a request below `/me`, after a login with the password.
    fn change_me(&self, method: &str, path: &str, body: &Value) -> Value {
        self.set(&json!({"selfService": true}));
        self.with_token().call(method, &format!("/me{path}"), body)
    }

    /// Sets up a new second factor, whose recovery codes serve the next logins.
    fn enrol(&mut self) {
        self.set(&json!({"resetTotp": true}));
        let begun = self.change_me("POST", "/totp", &Value::Null);
        let secret = string(&begun["secret"]);
        let confirm = json!({"enrolment": begun["enrolment"], "code": totp::code(&secret, 0)});
        let mut confirmed = self.change_me("POST", "/totp/confirm", &confirm);
        self.codes = serde_json::from_value(confirmed["recoveryCodes"].take()).unwrap();
        let secrets = self.codes.iter().map(string).chain([secret]);
        secrets.for_each(|secret| self.operator.keep_secret(&secret));
    }

    /// Replaces the account with the one that the first login at a provider creates.
    fn move_to_provider(&mut self, site: &Site, rights: &Rights) {
        self.operator.call("DELETE", "", &Value::Null);
        let rule = rights.as_rules();
        let provider = site
            .owner
            .call("POST", "/providers", &identity_provider::settings(&rule));
        self.proof_id = string(&provider["id"]);
        self.operator.keep_secret(identity_provider::CLIENT_SECRET);
        self.sign_on();
        let id = &site.operator.items("/accounts")[0]["id"];
        self.operator = site
            .operator
            .below(&format!("{}/accounts/{id}", site.operator.base));
    }

    fn sign_on(&self) -> Response {
        let server = &self.operator.server;
        let claims = json!({"sub": "7", "preferred_username": self.name});
        BegunLogin::at(server, "http", &self.proof_id).finish(server, &claims)
    }

    /// Takes away what the user has logged in with, as its owner or an administrator would.
    pub(crate) fn remove_proof(&self, site: &Site) {
        let id = &self.proof_id;
        match self.proof {
            Proof::Secret if self.is_account => self.set(&json!({"password": "another one"})),
            Proof::Secret => drop(self.operator.call("POST", "/rotate", &Value::Null)),
            Proof::AppPassword => drop(self.change_me("DELETE", &format!("/passwords/{id}"), &Value::Null)),
            Proof::OwnKey => drop(self.change_me("PATCH", "", &json!({"rsaKey": null}))),
            Proof::Certificate => self.set(&json!({"rsaKey": null})),
            Proof::Code => self.set(&json!({"resetTotp": true})),
            Proof::Provider => drop(
                site.owner
                    .call("DELETE", &format!("/providers/{id}"), &Value::Null),
            ),
        }
    }

    /// Changes rights, settings or limits of the user.
    pub(crate) fn set(&self, fields: &Value) {
        self.operator.call("PATCH", "", fields);
    }

    /// Changes the rights, also in the rule from which the next login at a provider takes them.
    pub(crate) fn grant(&self, site: &Site, rights: &Rights) {
        self.set(&rights.fields());
        if self.proof == Proof::Provider {
            let target = format!("/providers/{}", self.proof_id);
            site.owner
                .call("PATCH", &target, &json!({"rules": rights.as_rules()}));
        }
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

    fn with_session(&mut self) -> Http {
        let browser = self.operator.anonymous().with("Origin", ORIGIN);
        let mut login = self.credentials.clone();
        login["session"] = true.into();
        if self.proof == Proof::Code {
            if self.codes.is_empty() {
                self.enrol();
            }
            login["code"] = self.codes.pop().unwrap();
        }
        let response = match self.proof {
            Proof::Provider => self.sign_on(),
            _ => browser.json("POST", "/apiaccess/login", &login).unwrap(),
        };
        let cookie = cookie_of(&response);
        browser.with_secret("Cookie", "filegrid_session=", cookie.split_once('=').unwrap().1)
    }

    /// Logs in for a way, or creates its link. Only the creation of a link may be refused.
    pub(crate) fn connect(&mut self, way: &Way, job: &Job) -> Outcome<Client> {
        let server = &*self.operator.server;
        let name = self.credentials["username"].as_str().unwrap_or_default();
        let http = match way.login {
            Login::Ftp if self.proof == Proof::AppPassword => {
                let mut ftp = Ftp::connect(server);
                assert!(ftp.try_password(name, &self.password));
                return Ok(Client::Ftp(ftp));
            }
            Login::Ftp => return Ok(Client::Ftp(Ftp::login_as(server, name))),
            Login::Ftps => {
                let mut ftp = Ftp::connect(server);
                ftp.secure(server);
                assert!(ftp.try_login(name));
                return Ok(Client::Ftp(ftp));
            }
            Login::Sftp => {
                let secret = match self.proof {
                    Proof::OwnKey => Secret::OwnKey,
                    Proof::Certificate => Secret::Certificate,
                    _ => Secret::Password(&self.password),
                };
                return Ok(Client::Sftp(Sftp::start_by(server, name, secret)));
            }
            Login::Scp => return Ok(Client::Scp(Scp::connect(server, name))),
            Login::Token => self.with_token(),
            Login::Session => self.with_session(),
            Login::Basic => with_password(&self.operator.anonymous(), name, &self.password),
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
            (Login::Share, Verb::Upload | Verb::MakeDir) => {
                ("/shares", json!({"access": "upload", "paths": [directory]}))
            }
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
