//! Cluster of three machines, set up by `filegrid init` and the commands that it prints.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output};
use std::sync::Arc;

use filegrid_harness::process::{assert_success, run, spawn, wait};
use filegrid_harness::signal::{self, Signal};
use filegrid_harness::{built_programs, poll, poll_eq};
use serde_json::{Value, json};

use crate::netns::net::{HUB, Net};

/// Settings of all nodes: plain HTTP for the tests' clients, and small logs.
const SETTINGS: [(&str, &str); 7] = [
    ("FILEGRID_LISTEN", "0.0.0.0:8080"),
    ("FILEGRID_SHARDS", "2"),
    ("FILEGRID_LOG_SEGMENT_MIB", "8"),
    ("FILEGRID_LOW_WATER_MIB", "16"),
    ("FILEGRID_TOKEN_LIFETIME_S", "86400"),
    ("FILEGRID_WEBHOOK_NETWORKS", "10.0.0.0/24"),
    ("FILEGRID_TARGET_NETWORKS", "10.0.0.0/24"),
];

/// Process of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Program {
    Member,
    Node,
}

/// Host with a directory for its configuration and its data.
pub(crate) struct Machine {
    pub(crate) host: u8,
    pub(crate) home: PathBuf,
    /// Directory of the installed programs.
    pub(crate) programs: PathBuf,
    net: Arc<Net>,
    /// Member and node.
    processes: [Option<Child>; 2],
}

impl Machine {
    /// Creates a machine that has the programs of this version, and no configuration.
    pub(crate) fn new(net: &Arc<Net>, host: u8, home: PathBuf) -> Self {
        std::fs::create_dir_all(home.join("data")).unwrap();
        Self {
            host,
            home,
            programs: built_programs::directory().to_owned(),
            net: Arc::clone(net),
            processes: [None, None],
        }
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.home.join("data")
    }

    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.current_dir(&self.home);
        command
    }

    /// Runs a command of `filegrid`.
    pub(crate) fn filegrid(&self, arguments: &[&str]) -> Output {
        let mut command = self.command("filegrid");
        command
            .args(arguments)
            .args(["--config", "filegrid.toml", "--data", "data"]);
        self.net.at(self.host, || run(&mut command))
    }

    /// Starts a program if the machine has its configuration, and it does not run.
    pub(crate) fn start(&mut self, program: Program) {
        let (name, directory) = match program {
            Program::Member => ("filegrid-meta", self.home.join("member")),
            Program::Node => ("filegrid", self.home.clone()),
        };
        let config = format!("{name}.toml");
        if self.runs(program) || !directory.join(&config).exists() {
            return;
        }
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log_path(program))
            .unwrap();
        let mut command = self.command(name);
        command
            .current_dir(directory)
            .args(["--config", &config])
            .envs(SETTINGS);
        command.stdout(log.try_clone().unwrap()).stderr(log);
        self.processes[program as usize] = Some(self.net.at(self.host, || spawn(&mut command)));
    }

    pub(crate) fn start_all(&mut self) {
        self.start(Program::Member);
        self.start(Program::Node);
    }

    pub(crate) fn runs(&mut self, program: Program) -> bool {
        let process = self.processes[program as usize].as_mut();
        process.is_some_and(|process| process.try_wait().unwrap().is_none())
    }

    /// Returns the process ID of a program that was started.
    pub(crate) fn pid(&self, program: Program) -> u32 {
        self.processes[program as usize].as_ref().unwrap().id()
    }

    pub(crate) fn signal(&mut self, program: Program, signal: Signal) {
        if self.runs(program) {
            signal::send(self.pid(program), signal);
        }
    }

    /// Sends a signal, and waits for the end of the process.
    pub(crate) fn end(&mut self, program: Program, signal: Signal) {
        self.signal(program, signal);
        if let Some(mut process) = self.processes[program as usize].take() {
            process.wait().unwrap();
        }
    }

    /// Stops a program as systemd does, and returns its exit status if it was started.
    pub(crate) fn stop(&mut self, program: Program) -> Option<ExitStatus> {
        self.signal(program, Signal::TERM);
        Some(wait(&mut self.processes[program as usize].take()?))
    }

    /// Kills both processes.
    pub(crate) fn switch_off(&mut self) {
        self.end(Program::Node, Signal::KILL);
        self.end(Program::Member, Signal::KILL);
    }

    fn log_path(&self, program: Program) -> PathBuf {
        self.home.join(format!("{program:?}.log"))
    }

    pub(crate) fn log(&self, program: Program) -> String {
        String::from_utf8_lossy(&std::fs::read(self.log_path(program)).unwrap_or_default()).into_owned()
    }

    /// Waits until the node has printed a line that begins with a name, and returns the rest.
    pub(crate) fn printed(&self, name: &str) -> String {
        let find = || {
            Some(
                self.log(Program::Node)
                    .lines()
                    .find_map(|line| line.strip_prefix(name))?
                    .to_owned(),
            )
        };
        poll(|| find().is_some());
        find().unwrap()
    }

    /// Returns the ID of the node, from its certificate.
    pub(crate) fn id(&self) -> String {
        let identities = filegrid_common::rpc::identities_of(&self.home.join("node/certificate.pem"));
        identities
            .unwrap()
            .iter()
            .find(|one| one.node_id().is_some())
            .unwrap()
            .name
            .clone()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.switch_off();
        for program in [Program::Member, Program::Node] {
            let log = self.log(program);
            if std::thread::panicking() {
                let lines: Vec<_> = log.lines().filter(|line| !line.contains(" access")).collect();
                let (earlier, last) = lines.split_at(lines.len().saturating_sub(60));
                let errors = earlier.iter().filter(|line| line.contains(" ERROR "));
                let shown: Vec<_> = errors.chain(last).copied().collect();
                eprintln!("{program:?} of host {}:\n{}", self.host, shown.join("\n"));
            } else {
                assert!(!log.contains("panicked"), "{log}");
            }
        }
    }
}

/// Three machines, with the host numbers 1 to 3. Its fields are dropped in this order.
pub(crate) struct Site {
    pub(crate) machines: [Machine; 3],
    pub(crate) net: Arc<Net>,
    pub(crate) directory: tempfile::TempDir,
}

/// Returns the token in the output of `init --cluster` or `invite`.
pub(crate) fn token_of(output: &Output) -> String {
    let text = assert_success(output);
    let line = text.lines().find(|line| line.contains("filegrid init --join"));
    line.unwrap().split('\'').nth(1).unwrap().to_owned()
}

/// Sends a request with curl from the present namespace.
///
/// Returns status and body; the status is 0 without a response.
pub(crate) fn curl(arguments: &[&str]) -> (u16, Vec<u8>) {
    let mut command = Command::new("curl");
    command.args([
        "-sk",
        "--noproxy",
        "*",
        "--connect-timeout",
        "3",
        "--max-time",
        "45",
        "-w",
        "%{stderr}%{response_code}",
    ]);
    let output = run(command.args(arguments));
    let status = String::from_utf8_lossy(&output.stderr)
        .parse()
        .ok()
        .filter(|_| output.status.success());
    (status.unwrap_or(0), output.stdout)
}

impl Site {
    /// Creates machines on which nothing is installed.
    pub(crate) fn new() -> Self {
        let (net, directory) = (Arc::new(Net::new(3)), tempfile::tempdir().unwrap());
        let machine = |host| Machine::new(&net, host, directory.path().join(format!("host-{host}")));
        Self {
            machines: [1, 2, 3].map(machine),
            net,
            directory,
        }
    }

    /// Configures the first machine as a single server.
    pub(crate) fn install(&self) {
        let options = ["init", "--yes", "--name", "10.0.0.1", "--ftp-tls", "optional"];
        assert_success(&self.machines[0].filegrid(&options));
    }

    /// Turns the first machine into a cluster, and returns the token for the second one.
    pub(crate) fn begin_cluster(&mut self) -> String {
        let token = token_of(&self.machines[0].filegrid(&["init", "--cluster", "10.0.0.1"]));
        self.machines[0].end(Program::Node, Signal::TERM);
        self.machines[0].start_all();
        self.wait_until_ready(1);
        token
    }

    pub(crate) fn join(&mut self, index: usize, token: &str, has_files: bool) {
        let options = ["init", "--join", token, "--no-files"];
        assert_success(&self.machines[index].filegrid(&options[..4 - usize::from(has_files)]));
        self.machines[index].start_all();
    }

    /// Joins the third machine, and waits until its member votes.
    pub(crate) fn complete(&mut self, has_files: bool) {
        let token = token_of(&self.machines[0].filegrid(&["invite"]));
        self.join(2, &token, has_files);
        poll_eq!(self.voters(), 3);
    }

    pub(crate) fn voters(&self) -> usize {
        let status = self.operator(&["cluster", "status"]).unwrap_or_default();
        let members = status["members"].as_array().into_iter().flatten();
        members.filter(|member| member["voter"] == true).count()
    }

    pub(crate) fn wait_until_ready(&self, host: u8) {
        poll_eq!(
            self.net.at(host, || curl(&["http://127.0.0.1:9100/readyz"])).0,
            200
        );
    }

    /// Returns true if the metrics of the node on a host contain a line.
    pub(crate) fn has_metric(&self, host: u8, line: &str) -> bool {
        let metrics = self.net.at(host, || curl(&["http://127.0.0.1:9100/metrics"])).1;
        String::from_utf8_lossy(&metrics).lines().any(|one| one == line)
    }

    /// Runs `filegridctl` with the certificate of the first machine's operator, against all members.
    pub(crate) fn operator(&self, arguments: &[&str]) -> Option<Value> {
        let first = &self.machines[0];
        let has_member = |machine: &&Machine| machine.home.join("member").exists();
        let members = self.machines.iter().filter(has_member);
        let members: Vec<_> = members
            .map(|machine| format!("{0}@10.0.0.{0}:8090", machine.host))
            .collect();
        let mut command = first.command("filegridctl");
        command.args(["--json", "--config", "cluster/operator/filegridctl.toml"]);
        command.env("FILEGRIDCTL_MEMBERS", members.join(","));
        let output = self.net.at(HUB, || run(command.args(arguments)));
        serde_json::from_slice(&output.stdout)
            .ok()
            .filter(|_| output.status.success())
    }

    pub(crate) fn groups(&self) -> Vec<Value> {
        let listed = self.operator(&["group", "list"]).unwrap_or_default();
        listed["groups"].as_array().cloned().unwrap_or_default()
    }

    /// Returns true if there are so many groups, and each has all its replicas in sync.
    pub(crate) fn has_all_copies(groups: &[Value], count: usize) -> bool {
        let is_whole = |group: &Value| group["in_sync"] == group["wanted"] && group["learners"] == json!([]);
        groups.len() == count && groups.iter().all(is_whole)
    }

    /// Sends a request to the REST API of a host until it succeeds, and returns the body.
    #[track_caller]
    pub(crate) fn request(&self, host: u8, token: &str, route: &str, options: &[&str]) -> Vec<u8> {
        let (url, bearer) = (
            format!("http://10.0.0.{host}:8080{route}"),
            format!("Authorization: Bearer {token}"),
        );
        let mut body = Vec::new();
        poll(|| {
            let status;
            (status, body) = self
                .net
                .at(HUB, || curl(&[&[&url, "-H", &bearer], options].concat()));
            assert!(
                !matches!(status, 400 | 403 | 404),
                "{route}: {}",
                String::from_utf8_lossy(&body)
            );
            (200..300).contains(&status)
        });
        body
    }

    #[track_caller]
    pub(crate) fn post(&self, host: u8, token: &str, route: &str, body: &Value) -> Value {
        serde_json::from_slice(&self.request(host, token, route, &["--json", &body.to_string()])).unwrap()
    }

    /// Logs in with the keys that the first node has printed.
    pub(crate) fn first_token(&self) -> String {
        let key = |name: &str| {
            (
                name.to_owned(),
                self.machines[0].printed(&format!("{name}: ")).into(),
            )
        };
        let keys = Value::Object(
            ["AssociationKey", "AccessKey", "SecretKey"]
                .map(key)
                .into_iter()
                .collect(),
        );
        self.post(1, "", "/apiaccess/auth", &keys)["token"]
            .as_str()
            .unwrap()
            .to_owned()
    }
}

/// Filesystem on a loop device, which can fill up, fail and lose power.
pub(crate) struct Volume(PathBuf);

impl Volume {
    /// Mounts a new filesystem at a directory.
    pub(crate) fn at(path: &Path) -> Self {
        std::fs::create_dir_all(path).unwrap();
        let volume = Self(path.to_owned());
        File::create(volume.image()).unwrap().set_len(2 << 30).unwrap();
        assert_success(&run(Command::new("mkfs.ext4")
            .args(["-q", "-m0", "-b4096"])
            .arg(volume.image())));
        volume.mount();
        volume
    }

    fn image(&self) -> PathBuf {
        self.0.with_extension("image")
    }

    fn mount(&self) {
        assert_success(&run(Command::new("mount")
            .args(["-o", "loop"])
            .args([&self.image(), &self.0])));
    }

    /// Takes all free space.
    pub(crate) fn fill(&self) {
        let (file, mut end) = (File::create(self.0.join("filling")).unwrap(), 0);
        for length in [16 << 20, 256 << 10, 4096] {
            while rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), end, length).is_ok() {
                end += length;
            }
        }
    }

    /// Takes all free space but some bytes.
    pub(crate) fn leave_free(&self, bytes: u64) {
        let (file, disk) = (
            File::create(self.0.join("filling")).unwrap(),
            rustix::fs::statvfs(&self.0).unwrap(),
        );
        let length = disk.f_bavail * disk.f_frsize - bytes;
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, length).unwrap();
    }

    pub(crate) fn clear(&self) {
        std::fs::remove_file(self.0.join("filling")).unwrap();
        // The next fault may drop what is not synced.
        std::fs::File::open(&self.0).unwrap().sync_all().unwrap();
    }

    /// Lets all writes fail, and drops those that are not synced.
    pub(crate) fn fail(&self) {
        // EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH, which has no safe wrapper in Rust.
        let script = "import fcntl, os, struct, sys; \
                      fcntl.ioctl(os.open(sys.argv[1], 0), 0x8004587D, struct.pack('I', 2))";
        assert_success(&run(Command::new("python3").args(["-c", script]).arg(&self.0)));
    }

    /// Mounts a failed filesystem again, once no process uses it.
    pub(crate) fn repair(&self) {
        // The kernel closes the files of a killed process's rings a moment later.
        poll(|| run(Command::new("umount").arg(&self.0)).status.success());
        // Any mount namespace that has begun meanwhile keeps the failed filesystem alive, and with it its loop device.
        let copy = self.0.with_extension("copy");
        assert_success(&run(Command::new("cp").args([&self.image(), &copy])));
        std::fs::rename(copy, self.image()).unwrap();
        self.mount();
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}
