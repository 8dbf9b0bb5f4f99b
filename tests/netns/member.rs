//! Member of the metadata cluster: the program `filegrid-meta` on its own host.

use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::Arc;

use filegrid_harness::built_programs;
use filegrid_harness::signal::{self, Signal};

use crate::netns::net::Net;

/// Member. Its ID is also the number of its host.
pub(crate) struct Member {
    pub(crate) id: u8,
    net: Arc<Net>,
    /// Directory with certificates, configuration, data and log.
    home: PathBuf,
    settings: Vec<(String, String)>,
    child: Option<Child>,
}

impl Member {
    /// Creates a stopped member with the directory of `cluster init` or `cluster certificate`.
    pub(crate) fn new(net: &Arc<Net>, id: u8, home: PathBuf) -> Self {
        Self {
            id,
            net: Arc::clone(net),
            home,
            settings: Vec::new(),
            child: None,
        }
    }

    /// Returns the address for connections of nodes and other members.
    pub(crate) fn address(id: u8) -> String {
        format!("10.0.0.{id}:8090")
    }

    /// Sets a configuration key for the next start.
    pub(crate) fn set(&mut self, key: &str, value: &str) {
        let name = format!("FILEGRID_META_{}", key.to_uppercase());
        self.settings.push((name, value.to_owned()));
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.home.join("data")
    }

    pub(crate) fn start(&mut self) {
        assert!(self.child.is_none());
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.home.join("log"))
            .unwrap();
        let mut command = Command::new(built_programs::directory().join("filegrid-meta"));
        command.current_dir(&self.home).args(["--data", "data"]);
        if self.home.join("filegrid-meta.toml").exists() {
            command.args(["--config", "filegrid-meta.toml"]);
        } else {
            command.args(["--id", &self.id.to_string(), "--listen", &Self::address(self.id)]);
            for (key, file) in [
                ("AUTHORITY", "authority.pem"),
                ("CERTIFICATE", "certificate.pem"),
                ("KEY", "key.pem"),
            ] {
                command.env(format!("FILEGRID_META_TLS_{key}"), file);
            }
        }
        command.envs(self.settings.iter().cloned()).stderr(log);
        let child = self.net.at(self.id, || command.spawn().unwrap());
        self.child = Some(child);
    }

    /// Kills the process.
    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Returns true if the process is running. A member whose process has exited can be started again.
    pub(crate) fn runs(&mut self) -> bool {
        let ended = self
            .child
            .as_mut()
            .is_some_and(|child| child.try_wait().unwrap().is_some());
        if ended {
            self.child = None;
        }
        self.child.is_some()
    }

    pub(crate) fn pause(&self) {
        self.signal(Signal::STOP);
    }

    pub(crate) fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        signal::send(self.child.as_ref().unwrap().id(), signal);
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.home.join("log")).unwrap_or_default()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}
