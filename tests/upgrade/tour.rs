//! Interpreter of the steps in `fill.tour` and `check.tour`, for the programs of any version.
//!
//! # Layout
//!
//! A step is `COMMAND | OPTION | OPTION …`, and continues on indented lines. Fixtures contain their steps, so the
//! meaning of a command or option must never change.
//!
//! | command | does |
//! |---|---|
//! | `METHOD TARGET [BODY]` | sends a request to the node; below `/admin` as the operator |
//! | `files` | lists the tree, and downloads each file |
//! | `ftp NAME [COMMAND; …]`, `sftp NAME key\|password [ACTION PATH]` | logs in, and transfers the `body` |
//! | `delivery TEXT SECRET` | returns the first message of a webhook that contains the text |
//! | `start SERVER DIRECTORY DATA ARGUMENTS`, `stop …`, `kill …` | controls `member`, or a node of any other name |
//! | `run PROGRAM ARGUMENTS`, `help PROGRAM` | runs a program; lists all its commands and flags |
//! | `read PATH`, `write PATH TEXT` | reads or writes a local file |
//! | `set NAME [VALUE]` | sets or removes a variable. Programs get those with their prefix, such as `FILEGRID_` |
//!
//! | option | effect |
//! |---|---|
//! | `exact` | makes the values of the reply facts, beside its shape |
//! | `has TEXT` | requires a text in the reply |
//! | `until [TEXT]` | repeats the step until it succeeds, and its reply has the text |
//! | `fails` | requires a refusal |
//! | `save NAME FIELD` | sets a variable to a header field, or to a JSON pointer's value |
//! | `if NAME`, `unless NAME` | takes the step only if a variable is set, or is not |
//! | `historic` | marks a step that only earlier releases offer |
//! | `as [TOKEN]`, `at SERVER.LISTENER`, `header NAME: VALUE`, `body TEXT` | changes a request |
//! | `form FILENAME DIRECTORY` | sends the body as a file of a form |
//!
//! `${NAME}` is a variable, `${node.http}` a port, `${content SEED FROM TO}` a range of generated text, and
//! `${paths COUNT}` a list of paths. `${store}` is the URL of an S3 server, whose objects are among the tour's files.
//! Its port changes, so nodes use it as their proxy. `${newline}` is a line break.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::File;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_harness::form;
use filegrid_harness::receiver::Receiver;
use filegrid_test_s3::Store;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::upgrade::facts::{Facts, Observed, parse_help};
use crate::upgrade::protocols;

/// Reply to a step, or the reason that there is none.
pub(crate) type StepResult = Result<Observed, Box<dyn Error>>;

/// Splits the text of a tour into its steps.
pub(crate) fn parse_steps(text: &str) -> Vec<String> {
    let mut steps: Vec<String> = Vec::new();
    for line in text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        match steps.last_mut() {
            Some(step) if line.starts_with(' ') => *step = format!("{step} {}", line.trim_start()),
            _ => steps.push(line.to_owned()),
        }
    }
    steps
}

/// Step whose variables are replaced.
struct Step {
    command: String,
    options: Vec<String>,
}

impl Step {
    fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        let options = self.options.iter().map(|option| first_word(option));
        options.filter_map(move |(known, value)| (known == name).then_some(value))
    }

    fn option(&self, name: &'static str) -> Option<&str> {
        self.all(name).next()
    }
}

/// Running node or member.
struct Process {
    child: Child,
    /// Path of `ports.json`, which a member writes once more when it serves metrics.
    ports: PathBuf,
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// State of a tour through the programs of one version.
pub(crate) struct Tour {
    programs: PathBuf,
    home: PathBuf,
    /// Variables that the steps have set.
    pub(crate) variables: BTreeMap<String, String>,
    processes: BTreeMap<String, Process>,
    receiver: Receiver,
    store: SocketAddr,
}

impl Tour {
    /// Begins a tour with the programs of a directory, which run in `home`.
    pub(crate) fn new(programs: &Path, home: &Path, variables: BTreeMap<String, String>) -> Self {
        std::fs::create_dir(home.join("output")).unwrap();
        let objects = Arc::new(Store::open(&home.join("objects")).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let store = listener.local_addr().unwrap();
        std::thread::spawn(move || filegrid_test_s3::serve(&listener, None, &objects));
        Self {
            programs: programs.to_owned(),
            home: home.to_owned(),
            variables,
            processes: BTreeMap::new(),
            receiver: Receiver::start(),
            store,
        }
    }

    /// Takes a step.
    ///
    /// The `shape` of the result has all facts that count, and success means that its options hold.
    pub(crate) fn take(&mut self, step: &str) -> StepResult {
        let mut parts = step.split(" | ").map(|part| self.expand(part));
        let step = Step {
            command: parts.next().unwrap()?,
            options: parts.collect::<Result<_, _>>()?,
        };
        if let Some(name) = step
            .option("unless")
            .filter(|name| self.variables.contains_key(*name))
        {
            return Err(format!("{name} is set").into());
        }
        step.option("if").map(|name| self.variable(name)).transpose()?;
        let timeout = Timeout::new();
        let mut observed = self.execute(&step)?;
        while let Some(text) = step.option("until")
            && !(observed.is_success && observed.text.contains(text))
            && timeout.pause()
        {
            observed = self.execute(&step)?;
        }
        observed.is_success ^= step.option("fails").is_some();
        for (index, text) in step.all("until").chain(step.all("has")).enumerate() {
            // The text may contain a variable, which has another value in each tour.
            if observed.text.contains(text) {
                observed.shape.insert(format!("text {}", index + 1));
            } else {
                observed.is_success = false;
            }
        }
        if step.option("exact").is_some() {
            observed.shape.append(&mut observed.values);
        }
        for (name, field) in step.all("save").map(first_word).filter(|_| observed.is_success) {
            let value = find_field(&observed, field).ok_or(format!("no {field} in {}", observed.text))?;
            self.variables.insert(name.to_owned(), value);
        }
        Ok(observed)
    }

    fn expand(&self, text: &str) -> Result<String, Box<dyn Error>> {
        let Some((before, rest)) = text.split_once("${") else {
            return Ok(text.to_owned());
        };
        let (name, after) = rest.split_once('}').unwrap();
        let value = match name.split(' ').collect::<Vec<_>>()[..] {
            ["content", seed, from, to] => content(seed, from.parse()?, to.parse()?),
            ["paths", count] => json!(
                (0..count.parse()?)
                    .map(|n: u32| format!("/none/{n}"))
                    .collect::<Vec<_>>()
            )
            .to_string(),
            ["newline"] => "\n".to_owned(),
            ["receiver"] => self.receiver.url(),
            ["store"] => format!("http://{}", self.store),
            ["publicKey"] => protocols::ssh_key().public_key().to_openssh()?,
            [listener] if listener.contains('.') => self.port(listener)?.to_string(),
            _ => self.variable(name)?.to_owned(),
        };
        Ok(format!("{before}{value}{}", self.expand(after)?))
    }

    fn variable(&self, name: &str) -> Result<&str, String> {
        let value = self.variables.get(name).map(String::as_str);
        value.ok_or(format!("{name} is not set"))
    }

    /// Returns a port of a running server, such as `node.http`.
    fn port(&self, listener: &str) -> Result<u16, Box<dyn Error>> {
        let (server, name) = listener.split_once('.').unwrap();
        let process = self.processes.get(server).ok_or("the server does not run")?;
        let ports: Value = serde_json::from_slice(&std::fs::read(&process.ports)?)?;
        Ok(ports[name]
            .as_u64()
            .ok_or(format!("{listener} is off"))?
            .try_into()?)
    }

    fn execute(&mut self, step: &Step) -> StepResult {
        let (verb, rest) = first_word(&step.command);
        let (first, others) = first_word(rest);
        let body = step.option("body").unwrap_or_default().as_bytes();
        let mut observed = Observed::success();
        match verb {
            "files" => return self.download_all(step),
            "ftp" => return protocols::ftp(self.port("node.ftp")?, first, others, body),
            "sftp" => return protocols::sftp(self.port("node.sftp")?, &split_arguments(rest), body),
            "delivery" => return Ok(self.find_delivery(first, others)),
            "start" => return self.start(first, &split_arguments(others)),
            "stop" => return self.stop(first),
            "run" => return self.run(first, &split_arguments(others)),
            "kill" => drop(self.processes.remove(first)),
            "help" => self.add_help(first, &[], &mut observed.shape)?,
            "read" => match std::fs::read(self.home.join(first)) {
                Ok(bytes) => observed.add_body(&bytes),
                Err(_) => observed.is_success = false,
            },
            "write" => {
                let path = self.home.join(first);
                std::fs::create_dir_all(path.parent().unwrap())?;
                std::fs::write(path, others.replace("\\n", "\n"))?;
            }
            "set" if others.is_empty() => drop(self.variables.remove(first)),
            "set" => drop(self.variables.insert(first.to_owned(), others.to_owned())),
            _ => {
                assert_eq!(verb, verb.to_uppercase(), "unknown command");
                return self.request(step, verb, first, others);
            }
        }
        Ok(observed)
    }

    fn request(&self, step: &Step, method: &str, target: &str, body: &str) -> StepResult {
        // Replies name some targets by their whole URL.
        let target = match target.strip_prefix("http://") {
            Some(rest) => &rest[rest.find('/').unwrap()..],
            None => target,
        };
        let (listener, token) = match target.starts_with("/admin") {
            true => ("node.admin", "operator"),
            false => ("node.http", "token"),
        };
        let listener = step.option("at").unwrap_or(listener);
        let token = step.option("as").map_or_else(|| self.variable(token), Ok)?;
        let mut fields: BTreeMap<_, _> = [("Host", "localhost"), ("Connection", "close")].into();
        let mut body = body.as_bytes().to_vec();
        if let Some((name, directory)) = step.option("form").map(first_word) {
            let meta = json!({"files": [{"field": "f", "path": directory}]});
            body = form(&[("f", name, &body)], (!directory.is_empty()).then_some(meta));
            fields.insert("Content-Type", "multipart/form-data; boundary=b0");
        } else if body.starts_with(b"{") {
            fields.insert("Content-Type", "application/json");
        }
        let (authorization, length) = (format!("Bearer {token}"), body.len().to_string());
        fields.extend((!token.is_empty()).then_some(("Authorization", &*authorization)));
        fields.extend((!body.is_empty() || method == "POST").then_some(("Content-Length", &*length)));
        fields.extend(step.all("header").map(|field| field.split_once(": ").unwrap()));
        let lines: Vec<_> = fields
            .iter()
            .map(|(name, value)| format!("{name}: {value}\r\n"))
            .collect();
        let head = format!("{method} {target} HTTP/1.1\r\n{}\r\n", lines.concat());
        let certificate = (listener == "node.https").then(|| self.home.join("data/tls/self-made.pem"));
        let request = [head.as_bytes(), &body].concat();
        protocols::http(self.port(listener)?, certificate.as_deref(), &request)
    }

    /// Fails while a checksum is missing.
    fn download_all(&self, step: &Step) -> StepResult {
        let mut tree = self.request(step, "POST", "/api/list/tree", "{}")?;
        let entries = tree.json.as_array().into_iter().flatten();
        for entry in entries.filter(|entry| entry["is_dir"] == false) {
            let path = entry["path"].as_str().unwrap();
            let target = format!(
                "/api/download/single?path={}",
                utf8_percent_encode(path, NON_ALPHANUMERIC)
            );
            let file = self.request(step, "GET", &target, "")?;
            let checksum = entry["checksum"].as_str().unwrap();
            tree.is_success &= file.values.contains(&format!("SHA-256 {checksum}"));
            tree.values
                .extend(file.values.iter().map(|fact| format!("{path} {fact}")));
        }
        Ok(tree)
    }

    fn find_delivery(&self, text: &str, secret: &str) -> Observed {
        let mut observed = Observed::default();
        let mut attempts = self.receiver.attempts().into_iter();
        if let Some(attempt) = attempts.find(|attempt| String::from_utf8_lossy(&attempt.body).contains(text))
        {
            observed.is_success = attempt.is_signed_with(secret);
            observed.shape.insert(format!("signed: {}", observed.is_success));
            observed
                .shape
                .extend(attempt.fields.iter().map(|(name, _)| format!("header {name}")));
            observed.add_body(&attempt.body);
        }
        observed
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.current_dir(&self.home).env_clear().stdin(Stdio::null());
        let prefixes = [
            ("FILEGRID_META_", "filegrid-meta"),
            ("FILEGRIDCTL_", "filegridctl"),
            ("FILEGRID_", "filegrid"),
        ];
        for (name, value) in &self.variables {
            let reader = prefixes.iter().find(|(prefix, _)| name.starts_with(prefix));
            if reader.is_some_and(|(_, reader)| *reader == program) {
                command.env(name, value);
            }
        }
        if program == "filegridctl" {
            // The default address may be that of a node which is none of the tour's.
            let port = self.port("node.admin").unwrap_or_default();
            command.env("FILEGRIDCTL_ADMIN", format!("127.0.0.1:{port}"));
        }
        command
    }

    fn log_of(&self, server: &str) -> PathBuf {
        self.home.join(format!("output/{server}.log"))
    }

    fn start(&mut self, server: &str, words: &[&str]) -> StepResult {
        let (directory, data) = (self.home.join(words[0]), words[1]);
        let ports = directory.join(data).join("ports.json");
        let _ = std::fs::remove_file(&ports);
        let mut command = self.command(if server == "member" {
            "filegrid-meta"
        } else {
            "filegrid"
        });
        command
            .current_dir(directory)
            .args(["--data", data])
            .args(&words[2..]);
        command.stdout(File::create(self.log_of(server).with_extension("out"))?);
        command.stderr(File::create(self.log_of(server))?);
        let mut process = Process {
            child: command.spawn()?,
            ports,
        };
        let timeout = Timeout::new();
        while !process.ports.exists() {
            if process.child.try_wait()?.is_some() || !timeout.pause() {
                return Err(std::fs::read_to_string(self.log_of(server))?.into());
            }
        }
        self.processes.insert(server.to_owned(), process);
        Ok(Observed::success())
    }

    fn stop(&mut self, server: &str) -> StepResult {
        let mut process = self.processes.remove(server).ok_or("the server does not run")?;
        kill_process(Pid::from_child(&process.child), Signal::TERM)?;
        let status = process.child.wait()?;
        let log = std::fs::read_to_string(self.log_of(server))?;
        let errors: Vec<_> = log.lines().filter(|line| line.contains(" ERROR ")).collect();
        Ok(Observed {
            is_success: status.success() && errors.is_empty(),
            shape: [status.to_string(), format!("{} errors in the log", errors.len())].into(),
            text: errors.join("\n"),
            ..Observed::default()
        })
    }

    fn run(&self, program: &str, arguments: &[&str]) -> StepResult {
        let output = self.command(program).args(arguments).output()?;
        let mut observed = Observed {
            is_success: output.status.success(),
            shape: [output.status.to_string()].into(),
            ..Observed::default()
        };
        observed.add_body(&output.stdout);
        observed.text += &String::from_utf8_lossy(&output.stderr);
        Ok(observed)
    }

    fn add_help(&self, program: &str, words: &[&str], facts: &mut Facts) -> Result<(), Box<dyn Error>> {
        let help = self.run(program, &[words, &["--help"]].concat())?;
        let (commands, flags) = parse_help(&help.text);
        facts.extend(flags.iter().map(|flag| [words, &[flag]].concat().join(" ")));
        for command in commands {
            self.add_help(program, &[words, &[command]].concat(), facts)?;
        }
        Ok(())
    }
}

fn find_field(observed: &Observed, field: &str) -> Option<String> {
    if let Some(value) = observed.json.pointer(field) {
        return Some(value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    }
    let mut fields = observed.text.lines().filter_map(|line| line.split_once(": "));
    let (_, value) = fields.find(|(name, _)| name.eq_ignore_ascii_case(field))?;
    Some(value.to_owned())
}

fn first_word(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text, ""))
}

/// Splits a text at spaces, except between apostrophes.
fn split_arguments(text: &str) -> Vec<&str> {
    let mut arguments = Vec::new();
    for (index, part) in text.split('\'').enumerate() {
        match index % 2 {
            0 => arguments.extend(part.split_whitespace()),
            _ => arguments.push(part),
        }
    }
    arguments
}

/// Returns a range of a text that compresses well, and differs in each line and for each seed.
fn content(seed: &str, from: usize, to: usize) -> String {
    let lines = (0..=to / 500).map(|line| format!("{:.<499}\n", format!("line {line} of {seed}")));
    lines.collect::<String>()[from..to].to_owned()
}

/// End of the time for a start, or for the option `until`.
struct Timeout(Instant);

#[allow(
    clippy::disallowed_methods,
    reason = "a test's thread may read the clock, and sleep"
)]
impl Timeout {
    fn new() -> Self {
        Self(Instant::now() + Duration::from_secs(30))
    }

    /// Sleeps briefly, and returns true if time is left.
    fn pause(&self) -> bool {
        std::thread::sleep(Duration::from_millis(30));
        Instant::now() < self.0
    }
}
