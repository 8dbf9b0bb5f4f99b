//! Process of a server.

use std::ffi::OsStr;
use std::fs::File;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use loadtest::clock;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open, pidfd_send_signal};

/// Maximum time for a server's start.
const START_MAX: Duration = Duration::from_secs(60);
/// Default time for a server to exit after SIGTERM.
const END_MAX: Duration = Duration::from_secs(10);
/// Polling interval, which is also the precision of the measured start time.
const LOOK: Duration = Duration::from_millis(2);
/// Number of bytes of the log's end in error messages.
const TAIL_BYTES: usize = 2000;

/// Process with its descendants. Stops when it is dropped.
#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    log: PathBuf,
    begun: Instant,
    /// Time from the start to the first accepted connection.
    opened_after: Option<Duration>,
    /// Files outside the server's directory that are deleted after its end.
    pub(super) leftovers: Vec<PathBuf>,
    /// Time between SIGTERM and SIGKILL.
    pub(super) end_max: Duration,
}

impl Process {
    /// Starts a program in a new process group, with its output in the file `log` of `directory`.
    pub(super) fn start(command: &mut Command, directory: &Path) -> Result<Self, String> {
        let log = directory.join("log");
        let failed = |error: std::io::Error| format!("{}: {error}", command.get_program().to_string_lossy());
        let file = File::options()
            .create(true)
            .append(true)
            .open(&log)
            .map_err(failed)?;
        let second = file.try_clone().map_err(failed)?;
        let begun = clock::now();
        let child = command
            .stdin(Stdio::null())
            .stdout(second)
            .stderr(file)
            .process_group(0)
            .spawn();
        let failed = |error: std::io::Error| format!("{}: {error}", command.get_program().to_string_lossy());
        Ok(Self {
            child: child.map_err(failed)?,
            log,
            begun,
            opened_after: None,
            leftovers: Vec::new(),
            end_max: END_MAX,
        })
    }

    /// Starts several programs as children of one shell, so that they count and end together.
    pub(super) fn start_all(commands: &mut [Command], directory: &Path) -> Result<Self, String> {
        if let [only] = commands {
            return Self::start(only, directory);
        }
        let quoted = |word: &OsStr| format!("'{}' ", word.to_string_lossy().replace('\'', "'\\''"));
        let line = |command: &Command| {
            let words = [command.get_program()].into_iter().chain(command.get_args());
            words.map(quoted).collect::<String>() + "&\n"
        };
        let script = commands.iter().map(line).collect::<String>() + "wait";
        Self::start(Command::new("sh").args(["-c", &script]), directory)
    }

    /// Returns the process ID.
    pub(super) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the time from the start to the first accepted connection.
    pub(super) fn opened_after(&self) -> Duration {
        self.opened_after.unwrap_or_default()
    }

    /// Polls until `look` returns a value. `what` names it in errors.
    pub(super) fn wait_for<T>(
        &mut self,
        what: &str,
        mut look: impl FnMut() -> Option<T>,
    ) -> Result<T, String> {
        loop {
            if let Some(found) = look() {
                return Ok(found);
            }
            if let Ok(Some(status)) = self.child.try_wait() {
                return Err(format!("the server exited with {status}: {}", self.tail()));
            }
            if self.begun.elapsed() > START_MAX {
                return Err(format!(
                    "no {what} after {} s: {}",
                    START_MAX.as_secs(),
                    self.tail()
                ));
            }
            pause(LOOK);
        }
    }

    /// Waits until the server accepts connections at an address.
    pub(super) fn wait_for_port(&mut self, address: SocketAddr) -> Result<(), String> {
        self.wait_for("listener", || TcpStream::connect(address).ok().map(drop))?;
        self.opened_after.get_or_insert(self.begun.elapsed());
        Ok(())
    }

    /// Waits for a line of output that starts with `begin`, and returns the rest of it.
    pub(super) fn wait_for_line(&mut self, begin: &str) -> Result<String, String> {
        let log = self.log.clone();
        self.wait_for(begin, || {
            let text = std::fs::read_to_string(&log).ok()?;
            // An incomplete line may still grow.
            let whole = text.get(..=text.rfind('\n')?)?;
            whole
                .lines()
                .find_map(|line| line.strip_prefix(begin))
                .map(str::to_owned)
        })
    }

    /// Waits until the server has printed its address and accepts connections there.
    pub(super) fn wait_for_address(&mut self) -> Result<SocketAddr, String> {
        let address_text = self.wait_for_line("listening ")?;
        let address = address_text
            .parse()
            .map_err(|_| format!("{address_text} is not an address"))?;
        self.wait_for_port(address)?;
        Ok(address)
    }

    /// Returns the end of the output.
    fn tail(&self) -> String {
        let text = std::fs::read(&self.log).unwrap_or_default();
        let from = text.len().saturating_sub(TAIL_BYTES);
        String::from_utf8_lossy(text.get(from..).unwrap_or_default())
            .trim()
            .to_owned()
    }

    fn signal(&self, signal: Signal) {
        if let Some(group) = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw) {
            // The group may have exited already.
            let _ = kill_process_group(group, signal);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Sessions may have left the group, as those of sshd do. They can be found only while their parent is
        // running.
        let all = descendants(self.child.id());
        self.signal(Signal::TERM);
        let terminated = clock::now();
        while let Ok(None) = self.child.try_wait() {
            if terminated.elapsed() > self.end_max {
                break;
            }
            pause(LOOK);
        }
        // Kills what remains of the group and of the other descendants.
        self.signal(Signal::KILL);
        for one in all {
            let _ = pidfd_send_signal(one, Signal::KILL);
        }
        let _ = self.child.wait();
        for path in &self.leftovers {
            // The server may have deleted it.
            let _ = std::fs::remove_file(path);
        }
    }
}

/// Returns handles of all descendants of a process. Unlike process IDs, they cannot be reused.
fn descendants(root: u32) -> Vec<OwnedFd> {
    let mut handles = Vec::new();
    let mut parents = vec![root];
    while let Some(parent) = parents.pop() {
        let Ok(threads) = std::fs::read_dir(format!("/proc/{parent}/task")) else {
            continue;
        };
        for thread in threads.flatten() {
            let children = std::fs::read_to_string(thread.path().join("children")).unwrap_or_default();
            for child in children
                .split_whitespace()
                .filter_map(|pid| pid.parse::<u32>().ok())
            {
                let pid = i32::try_from(child).ok().and_then(Pid::from_raw);
                handles.extend(pid.and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok()));
                parents.push(child);
            }
        }
    }
    handles
}

/// Returns a loopback address with a free port.
pub(super) fn free_address() -> Result<SocketAddr, String> {
    let socket = TcpListener::bind("127.0.0.1:0").and_then(|socket| socket.local_addr());
    socket.map_err(|error| format!("no free port: {error}"))
}

/// Writes a configuration file and returns its path.
pub(super) fn configuration(directory: &Path, name: &str, text: &str) -> Result<PathBuf, String> {
    let path = directory.join(name);
    std::fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(path)
}

#[allow(clippy::disallowed_methods, reason = "a benchmark may sleep")]
fn pause(time: Duration) {
    std::thread::sleep(time);
}
