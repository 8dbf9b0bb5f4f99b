//! filegrid: a single node with all protocols.

use std::process::Command;

use filegrid_common::log_filter::LOG_FILTER;
use loadtest::profile::Operation;
use loadtest::rest::{Keys, Listing};
use loadtest::run_config::{Access, Credentials, RestAccess};
use loadtest::tls::Trust;
use serde_json::{Value, json};

use super::login::{self, PASSWORD, USER};
use super::process::Process;
use super::{
    Endpoint, FILES, Install, PEER, Role, RunningServer, ServerEnvironment, ServerKind, Service, programs,
};
use crate::http::{authorization, request_json};

/// Returns the node with its default settings, but without the scrub.
pub(crate) fn kind() -> ServerKind {
    use Service::{Ftp, Ftps, Http, Https, Sftp};
    ServerKind {
        name: "filegrid",
        role: Role::Ours,
        speaks: &[Http, Https, Ftp, Ftps, Sftp],
        durable: true,
        install: Install::Ours,
        version: || programs::ours("filegrid").map(|_| env!("CARGO_PKG_VERSION").to_owned()),
        start,
        ..PEER
    }
}

/// Returns the variant that runs the program of `--baseline`.
pub(crate) fn baseline() -> ServerKind {
    ServerKind {
        name: "filegrid, baseline",
        role: Role::Variant,
        start: |place| start(&place.for_baseline()),
        ..kind()
    }
}

/// Node with one shard and two associations.
pub(crate) struct TwoAssociations {
    /// Running node, with the endpoints of the first association.
    pub(crate) running: RunningServer,
    /// REST endpoint of the other association.
    pub(crate) other: Endpoint,
    /// AssociationKey of the other association.
    pub(crate) other_key: String,
}

impl TwoAssociations {
    /// Starts the node and creates the other association.
    ///
    /// # Errors
    ///
    /// If the node does not start or rejects a request.
    pub(crate) fn start(place: &ServerEnvironment) -> Result<Self, String> {
        let settings = [("FILEGRID_LOG", LOG_FILTER), ("FILEGRID_SHARDS", "1")];
        let (mut process, ports) = launch(place, "127.0.0.1:0", &settings)?;
        let port = |name: &str| port(&ports, name);
        let doors = doors(keys(&mut process, "")?, &place.trust, &port)?;
        add_account(doors.first())?;
        let token = process.wait_for_line("OperatorToken: ")?;
        let bearer = format!("Authorization: Bearer {token}\r\n");
        let http = doors.first().ok_or("no endpoint for HTTP")?;
        let url = format!("http://127.0.0.1:{}", port("admin")?);
        let operator = Endpoint::new(Service::Http, &url, http.access.clone(), &[])?;
        let made = request_json(
            &operator,
            "/admin/associations",
            &bearer,
            &json!({"Name": "other"}),
        )?;
        let text = |of: &Value, name: &str| {
            let value = of.get(name).and_then(Value::as_str);
            value.map(str::to_owned).ok_or(format!("no {name} in {of}"))
        };
        let other_key = text(&made, "associationKey")?;
        let scopes =
            "file.create file.read file.list file.rename file.delete ftpaccount.create retention.manage";
        let user = json!({"Scopes": scopes, "Root": "/"});
        let user = request_json(
            &operator,
            &format!("/admin/associations/{other_key}/users"),
            &bearer,
            &user,
        )?;
        let keys = Keys {
            association: other_key.clone(),
            access: text(&user, "accessKey")?,
            secret: text(&user, "secretKey")?,
        };
        let other = self::doors(keys, &place.trust, &port)?;
        Ok(Self {
            running: RunningServer::new(process, doors, None),
            other: other.into_iter().next().ok_or("no endpoint for HTTP")?,
            other_key,
        })
    }
}

fn start(place: &ServerEnvironment) -> Result<RunningServer, String> {
    // The scrub would count as reading back, and use the disk during the turns of other servers.
    let settings = [("FILEGRID_LOG", LOG_FILTER), ("FILEGRID_SCRUB_MIB_S", "0")];
    let (mut process, ports) = launch(place, "off", &settings)?;
    let doors = doors(keys(&mut process, "")?, &place.trust, &|name| port(&ports, name))?;
    add_account(doors.first())?;
    Ok(RunningServer::new(process, doors, None))
}

/// Starts a node with an empty directory. Returns the ports that it has chosen.
fn launch(
    place: &ServerEnvironment,
    admin: &str,
    settings: &[(&str, &str)],
) -> Result<(Process, Value), String> {
    let program = place.filegrid()?;
    let data = place.directory.join("data");
    let mut command = match place.launcher.split_first() {
        Some((launcher, arguments)) => {
            let mut command = Command::new(launcher);
            command.args(arguments).arg(program);
            command
        }
        None => Command::new(program),
    };
    for door in ["--listen", "--listen-tls", "--ftp", "--ftps", "--sftp"] {
        command.args([door, "127.0.0.1:0"]);
    }
    command
        .args(["--admin", admin, "--metrics", "off", "--data"])
        .arg(&data)
        .envs(settings.iter().copied());
    if let Some(shards) = place.shards {
        command.env("FILEGRID_SHARDS", shards.to_string());
    }
    let mut process = Process::start(&mut command, &place.directory)?;
    let ports = data.join("ports.json");
    let ports: Value = process.wait_for("ports", || {
        serde_json::from_slice(&std::fs::read(&ports).ok()?).ok()
    })?;
    process.wait_for_port(([127, 0, 0, 1], port(&ports, "http")?).into())?;
    Ok((process, ports))
}

fn port(ports: &Value, name: &str) -> Result<u16, String> {
    let port = ports.get(name).and_then(Value::as_u64);
    let port = port.and_then(|port| u16::try_from(port).ok());
    port.ok_or(format!("no port for {name}"))
}

/// Reads the keys from the output of the first start. Each line begins with `margin` and the name.
pub(super) fn keys(process: &mut Process, margin: &str) -> Result<Keys, String> {
    let mut key = |name: &str| process.wait_for_line(&format!("{margin}{name}: "));
    Ok(Keys {
        association: key("AssociationKey")?,
        access: key("AccessKey")?,
        secret: key("SecretKey")?,
    })
}

/// Returns the endpoints of a node, HTTP first. `port` returns the port of a listener.
pub(super) fn doors(
    keys: Keys,
    trust: &Trust,
    port: &dyn Fn(&str) -> Result<u16, String>,
) -> Result<Vec<Endpoint>, String> {
    let rest = Access::Rest(RestAccess {
        credentials: Credentials::Keys(keys),
        listing: Listing::Files,
        trust: trust.clone(),
    });
    let ftp = login::ftp(USER, None, trust);
    let sftp = login::sftp();
    let door = |service, name: &str, access: &Access, operations| {
        let url = format!("{name}://127.0.0.1:{}", port(name)?);
        Endpoint::new(service, &url, access.clone(), operations)
    };
    Ok(vec![
        door(Service::Http, "http", &rest, &Operation::ALL)?,
        door(Service::Https, "https", &rest, FILES)?,
        door(Service::Ftp, "ftp", &ftp, FILES)?,
        door(Service::Ftps, "ftps", &ftp, FILES)?,
        door(Service::Sftp, "sftp", &sftp, FILES)?,
    ])
}

/// Creates the account for FTP and SFTP clients, over HTTP.
pub(super) fn add_account(http: Option<&Endpoint>) -> Result<(), String> {
    let http = http.ok_or("no endpoint for HTTP")?;
    let account = json!({"Username": USER, "AccessRights": "RW", "Chroot": "/", "Password": PASSWORD});
    request_json(http, "/ftpaccounts/create", &authorization(http)?, &account).map(drop)
}
