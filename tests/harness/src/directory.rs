//! Real LDAP directories with a few people: OpenLDAP's `slapd`, and Samba as an Active Directory.

use std::fs::{self, Permissions};
use std::io::Write as _;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::partner::find_program;
use crate::process::{assert_success, kill_with_descendants, run, spawn};
use crate::{Patience, Server, ports};

/// Entry below which all people and groups are.
pub const BASE: &str = "dc=example,dc=test";
/// Password of each person, until a test changes it.
pub const PERSON_PASSWORD: &str = "Correct horse 1";
/// Password of the account with which the node searches.
pub const SERVICE_PASSWORD: &str = "Service secret 1";
/// Variable that is set inside of the test's own network.
const ISOLATED: &str = "FILEGRID_TEST_OWN_NETWORK";

/// Directory with a certificate for `127.0.0.1`, and the process that serves it.
struct Process {
    directory: TempDir,
    child: Option<Child>,
}

impl Process {
    fn prepare() -> Self {
        let process = Self {
            directory: tempfile::tempdir().unwrap(),
            child: None,
        };
        let key = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        fs::write(process.path("certificate.pem"), key.cert.pem()).unwrap();
        fs::write(process.path("key.pem"), key.signing_key.serialize_pem()).unwrap();
        fs::set_permissions(process.path("key.pem"), Permissions::from_mode(0o600)).unwrap();
        process
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).to_str().unwrap().to_owned()
    }

    fn start(&mut self, command: &mut Command, port: u16) {
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(self.path("log"))
            .unwrap();
        // Samba ends when its input does.
        command
            .stdin(Stdio::piped())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        self.child = Some(spawn(command));
        let failed = |error| format!("{error}: {}", self.log());
        Patience::PROCESS.poll(|| TcpStream::connect(("127.0.0.1", port)).map_err(failed));
    }

    fn stop(&mut self) {
        if let Some(mut child) = self.child.take() {
            kill_with_descendants(&mut child);
        }
    }

    fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.path("log")).unwrap()).into_owned()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Returns the settings with which a node may reach a directory, and trusts its certificate.
fn node_settings(process: &Process) -> [(&'static str, String); 2] {
    [
        ("provider_networks", "127.0.0.0/8".to_owned()),
        ("outbound_ca", process.path("certificate.pem")),
    ]
}

fn start_node(process: &Process, more: &[(&str, &str)]) -> Server {
    let own = node_settings(process);
    let own = own.iter().map(|(name, value)| (*name, value.as_str()));
    Server::start_with(&own.chain(more.iter().copied()).collect::<Vec<_>>())
}

/// Returns the directory into which the package of `slapd` is unpacked.
fn slapd_root() -> PathBuf {
    let program = find_program("slapd").canonicalize().unwrap();
    program.ancestors().nth(3).unwrap().to_owned()
}

/// OpenLDAP on loopback. Like Windows, it accepts an empty password as an anonymous login.
pub struct Slapd {
    process: Process,
    /// Port of `ldap://`.
    pub port: u16,
    /// Port of `ldaps://`.
    pub tls_port: u16,
}

impl Slapd {
    /// Starts a directory with the empty units `people` and `groups`.
    pub fn start() -> Self {
        let process = Process::prepare();
        let root = slapd_root();
        let root = root.display();
        let home = process.path("");
        let config = format!(
            "include {root}/etc/ldap/schema/core.schema\ninclude {root}/etc/ldap/schema/cosine.schema\n\
             include {root}/etc/ldap/schema/inetorgperson.schema\nmodulepath {root}/usr/lib/ldap\n\
             moduleload back_mdb\nmoduleload ppolicy\nallow bind_anon_dn\n\
             TLSCertificateFile {home}certificate.pem\nTLSCertificateKeyFile {home}key.pem\n\
             database mdb\ndirectory {home}\ndbnosync\nsuffix {BASE}\nrootdn cn=service,{BASE}\n\
             rootpw \"{SERVICE_PASSWORD}\"\nindex objectClass,uid,member,entryUUID eq\noverlay ppolicy\n"
        );
        fs::write(process.path("slapd.conf"), config).unwrap();
        let mut slapd = Self {
            process,
            port: ports::reserve(),
            tls_port: ports::reserve(),
        };
        slapd.start_again();
        slapd.change(&format!("dn: {BASE}\nobjectClass: domain\ndc: example"));
        for unit in ["people", "groups"] {
            slapd.change(&format!(
                "dn: ou={unit},{BASE}\nobjectClass: organizationalUnit\nou: {unit}"
            ));
        }
        slapd
    }

    /// Kills the server.
    pub fn stop(&mut self) {
        self.process.stop();
    }

    /// Starts the server with the entries that it had.
    pub fn start_again(&mut self) {
        let urls = format!(
            "ldap://127.0.0.1:{} ldaps://127.0.0.1:{}",
            self.port, self.tls_port
        );
        let mut command = Command::new("slapd");
        let libraries = format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH);
        command.env("LD_LIBRARY_PATH", slapd_root().join(libraries));
        command.args(["-d", "stats", "-f", &self.process.path("slapd.conf"), "-h", &urls]);
        self.process.start(&mut command, self.tls_port);
    }

    /// Applies LDIF, whose entries are added unless they have a `changetype`.
    #[track_caller]
    pub fn change(&self, ldif: &str) {
        let url = format!("ldap://127.0.0.1:{}", self.port);
        let mut command = Command::new("ldapmodify");
        command.args([
            "-ax",
            "-H",
            &url,
            "-D",
            &format!("cn=service,{BASE}"),
            "-w",
            SERVICE_PASSWORD,
        ]);
        let mut child = spawn(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::piped()),
        );
        writeln!(child.stdin.take().unwrap(), "{ldif}").unwrap();
        assert_success(&child.wait_with_output().unwrap());
    }

    /// Returns the name of a person's entry.
    #[must_use]
    pub fn person(name: &str) -> String {
        format!("uid={name},ou=people,{BASE}")
    }

    /// Returns the name of a group's entry.
    #[must_use]
    pub fn group(name: &str) -> String {
        format!("cn={name},ou=groups,{BASE}")
    }

    /// Adds people with [`PERSON_PASSWORD`].
    pub fn add_people(&self, names: &[&str]) {
        let entry = |name: &&str| {
            let dn = Self::person(name);
            format!(
                "dn: {dn}\nobjectClass: inetOrgPerson\ncn: {name}\nsn: {name}\nuserPassword: {PERSON_PASSWORD}\n\n"
            )
        };
        self.change(&names.iter().map(entry).collect::<String>());
    }

    /// Adds a group with the entries of people or of other groups.
    pub fn add_group(&self, name: &str, members: &[String]) {
        let members: String = members.iter().map(|dn| format!("\nmember: {dn}")).collect();
        self.change(&format!(
            "dn: {}\nobjectClass: groupOfNames{members}",
            Self::group(name)
        ));
    }

    /// Replaces the values of an attribute. No values remove it.
    #[track_caller]
    pub fn set(&self, dn: &str, attribute: &str, values: &[&str]) {
        let values: String = values
            .iter()
            .map(|value| format!("\n{attribute}: {value}"))
            .collect();
        self.change(&format!(
            "dn: {dn}\nchangetype: modify\nreplace: {attribute}{values}"
        ));
    }

    /// Returns the number of passwords that the server has received for a person.
    #[must_use]
    pub fn binds_of(&self, name: &str) -> usize {
        let mark = format!("BIND dn=\"{}\" method", Self::person(name));
        self.process.log().matches(&mark).count()
    }

    /// Returns the settings that a node needs for this directory.
    #[must_use]
    pub fn node_settings(&self) -> [(&'static str, String); 2] {
        node_settings(&self.process)
    }

    /// Starts a node that can use this directory.
    #[must_use]
    pub fn start_node(&self, more: &[(&str, &str)]) -> Server {
        start_node(&self.process, more)
    }

    /// Returns the fields of a provider for this directory, by StartTLS.
    #[must_use]
    pub fn provider(&self, rules: &Value) -> Value {
        json!({
            "name": "Directory", "kind": "ldap", "urls": [format!("ldap://127.0.0.1:{}", self.port)], "baseDn": BASE,
            "bindDn": format!("cn=service,{BASE}"), "bindPassword": SERVICE_PASSWORD, "rules": rules,
        })
    }
}

/// Samba as the domain controller of `EXAMPLE.TEST`.
///
/// Its ports are fixed, so it needs [`in_own_network`].
pub struct Samba(Process);

impl Samba {
    /// Creates a domain with the account `service`, and starts its server.
    pub fn start() -> Self {
        assert!(
            std::env::var_os(ISOLATED).is_some(),
            "Samba needs a network of its own"
        );
        let mut process = Process::prepare();
        let config = process.path("etc/smb.conf");
        fs::create_dir(process.path("etc")).unwrap();
        fs::write(&config, "").unwrap();
        let home = process.path("");
        let options = [
            "server services=ldap".to_owned(),
            format!("pid directory={home}"),
            format!("ncalrpc dir={home}rpc"),
            format!("log file={home}samba.log"),
            format!("tls keyfile={home}key.pem"),
            format!("tls certfile={home}certificate.pem"),
            format!("tls cafile={home}certificate.pem"),
        ];
        let mut provision = Command::new("samba-tool");
        provision.args(["domain", "provision", "-s", &config, "--targetdir", &home]);
        provision.args([
            "--realm=EXAMPLE.TEST",
            "--domain=EXAMPLE",
            "--host-name=dc",
            "--host-ip=127.0.0.1",
        ]);
        provision
            .arg("--dns-backend=NONE")
            .args(options.map(|option| format!("--option={option}")));
        assert_success(&run(&mut provision));
        let mut server = Command::new("samba");
        server.args(["-i", "-M", "single", "-s", &config]);
        // Like Windows, Samba otherwise accepts the old password for an hour.
        process.start(server.arg("--option=old password allowed period=0"), 636);
        let samba = Self(process);
        samba.tool(&["user", "create", "service", SERVICE_PASSWORD]);
        samba
    }

    /// Runs `samba-tool`.
    #[track_caller]
    pub fn tool(&self, arguments: &[&str]) {
        let config = self.0.path("etc/smb.conf");
        assert_success(&run(Command::new("samba-tool")
            .args(arguments)
            .args(["-s", &config])));
    }

    /// Starts a node that can use this directory.
    #[must_use]
    pub fn start_node(&self) -> Server {
        start_node(&self.0, &[])
    }

    /// Returns the fields of a provider for this directory, by LDAPS.
    #[must_use]
    pub fn provider(&self, rules: &Value) -> Value {
        json!({
            "name": "Active Directory", "kind": "ldap", "urls": ["ldaps://127.0.0.1"], "baseDn": "DC=example,DC=test",
            "bindDn": "service@example.test", "bindPassword": SERVICE_PASSWORD, "rules": rules,
        })
    }
}

/// Runs the current test again in a network that has only a loopback of its own. That needs root.
pub fn in_own_network(test: impl FnOnce()) {
    if std::env::var_os(ISOLATED).is_some() {
        return test();
    }
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-ec", r#"ip link set lo up; exec "$0" "$@""#]);
    command.arg(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", std::thread::current().name().unwrap()]);
    let output = assert_success(&run(command.env(ISOLATED, "1")));
    assert!(output.contains(" 1 passed"), "{output}");
}
