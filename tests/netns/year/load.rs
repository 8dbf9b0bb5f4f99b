//! Runs the clients, and records which uploads the cluster has confirmed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use filegrid_common::clock::now_ms;
use filegrid_harness::ftp::PASSWORD;
use filegrid_harness::process::{assert_success, run};
use filegrid_harness::{random_below, random_bytes};

use super::balancer::PUBLIC_ADDRESS;
use super::clients::{CLIENTS, FUNCTIONS, Pace, Protocol};
use super::{note, pause, time_of_day};
use crate::netns::net::Net;

/// Host of the clients. It has no route to the nodes, so all connections must pass the balancer.
pub(super) const CLIENT_HOST: u8 = 5;
pub(super) const CLIENT_ADDRESS: &str = "192.0.2.100";
/// Time in seconds after which a client is stopped.
///
/// A request may wait for `drain_s` and a change of the primary.
const CLIENT_TIMEOUT_S: &str = "90";

/// Association with the credentials of its clients.
#[derive(Clone)]
pub(super) struct Customer {
    pub key: String,
    pub token: String,
}

/// File that a client has begun to upload.
#[derive(Clone)]
pub(super) struct Upload {
    /// Key of the association.
    pub association: String,
    pub bytes: usize,
    seed: u64,
    /// True if the file must exist: its client has reported success, or an audit has found it.
    pub is_confirmed: bool,
    /// True if an audit has compared its content.
    pub is_audited: bool,
}

impl Upload {
    /// Checks that a download has the content of this file.
    pub(super) fn compare(&self, path: &Path) -> Result<(), String> {
        let found = std::fs::read(path).unwrap_or_default();
        if found == random_bytes(self.bytes, self.seed) {
            return Ok(());
        }
        let (name, length) = (path.file_name().unwrap().display(), found.len());
        Err(format!(
            "{name} has wrong content: {length} of {} bytes",
            self.bytes
        ))
    }
}

/// State that all clients share.
pub(super) struct Load {
    net: Arc<Net>,
    /// Home directory of the clients.
    pub home: PathBuf,
    pub customers: Mutex<Vec<Customer>>,
    /// Uploads by the names of their files.
    pub uploads: Mutex<BTreeMap<String, Upload>>,
    /// Failures that clients must not have seen.
    failures: Mutex<Vec<String>>,
    next_seed: AtomicU64,
    is_ending: AtomicBool,
}

impl Load {
    /// Prepares the host and the home directory of the clients, which trust one certificate.
    pub(super) fn new(net: &Arc<Net>, home: PathBuf, certificate: &Path) -> Self {
        net.set_addresses(CLIENT_HOST, &[&format!("{CLIENT_ADDRESS}/24")]);
        std::fs::create_dir(&home).unwrap();
        std::fs::copy(certificate, home.join("certificate.pem")).unwrap();
        let mut keygen = Command::new("ssh-keygen");
        keygen.args(["-q", "-t", "ed25519", "-N", "", "-f"]);
        assert_success(&run(keygen.arg(home.join("key"))));
        // Every node must show the host key of the first connection.
        let ssh_config = format!(
            "IdentityFile {0}/key\nUserKnownHostsFile {0}/known_hosts\nStrictHostKeyChecking accept-new\n\
             BatchMode yes\n",
            home.display()
        );
        std::fs::write(home.join("ssh_config"), ssh_config).unwrap();
        Self {
            net: Arc::clone(net),
            home,
            customers: Mutex::default(),
            uploads: Mutex::default(),
            failures: Mutex::default(),
            next_seed: 1.into(),
            is_ending: false.into(),
        }
    }

    /// Runs all clients during some work, and returns the failures that they must not have seen.
    ///
    /// If the work `may_interrupt` the service, only wrong content counts, and requests that begin after its end.
    pub(super) fn during(&self, may_interrupt: bool, work: impl FnOnce()) -> Vec<String> {
        /// Ends the clients, also if the work panics.
        struct End<'a>(&'a AtomicBool);
        impl Drop for End<'_> {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        self.is_ending.store(false, Ordering::Relaxed);
        std::thread::scope(|scope| {
            let _end = End(&self.is_ending);
            for (pace, protocol) in &CLIENTS {
                scope.spawn(move || self.run_client(pace, protocol, may_interrupt));
            }
            // The work shall meet running transfers.
            pause(Duration::from_secs(2));
            work();
        });
        std::mem::take(&mut self.failures.lock().unwrap())
    }

    fn is_ending(&self) -> bool {
        self.is_ending.load(Ordering::Relaxed)
    }

    fn run_client(&self, pace: &Pace, protocol: &Protocol, may_interrupt: bool) {
        let seed = self.next_seed.fetch_add(1, Ordering::Relaxed);
        let mut random = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        loop {
            let customers = self.customers.lock().unwrap().clone();
            let customer = &customers[random_below(&mut random, customers.len())];
            let (must_succeed, begun) = (!may_interrupt || self.is_ending(), time_of_day());
            let begun_ms = now_ms();
            let outcome = self.upload_and_download(pace, protocol, customer);
            if let Err(error) = &outcome {
                let (client, key) = (format!("{} {}", pace.name, protocol.name), &customer.key);
                let failure = format!("{client} of {key}, {begun} to {}: {error}", time_of_day());
                if must_succeed {
                    self.fail(failure);
                } else {
                    note(&format!("tolerated: {failure}"));
                }
            }
            // Rests grow with the time of the work. So a slow machine gets less load, and moves find their gaps.
            let worked_tenths = usize::try_from(now_ms() - begun_ms).unwrap_or(0) / 100;
            let mut tenths = 0..10 + random_below(&mut random, 40 + 3 * worked_tenths);
            while !self.is_ending() && tenths.next().is_some() {
                pause(Duration::from_millis(100));
            }
            if self.is_ending() && (must_succeed || outcome.is_ok()) {
                return;
            }
        }
    }

    fn fail(&self, failure: String) {
        note(&format!("FAILED: {failure}"));
        self.failures.lock().unwrap().push(failure);
    }

    /// Uploads new files on one connection, and downloads them on another one.
    fn upload_and_download(
        &self,
        pace: &Pace,
        protocol: &Protocol,
        customer: &Customer,
    ) -> Result<(), String> {
        let [source, target] = [(); 2].map(|()| tempfile::tempdir_in(&self.home).unwrap());
        let (first, mut files) = (
            self.next_seed.fetch_add(pace.files, Ordering::Relaxed),
            BTreeMap::new(),
        );
        for seed in first..first + pace.files {
            let name = format!("{}-{}-{seed}", pace.name, protocol.name);
            std::fs::write(source.path().join(&name), random_bytes(pace.file_bytes, seed)).unwrap();
            let upload = Upload {
                association: customer.key.clone(),
                bytes: pace.file_bytes,
                seed,
                is_confirmed: false,
                is_audited: false,
            };
            files.insert(name, upload);
        }
        let names: Vec<_> = files.keys().map(String::as_str).collect();
        let transfer =
            |script, directory| self.run_script(script, directory, customer, &names, pace.variables);
        self.uploads.lock().unwrap().extend(files.clone());
        transfer(protocol.upload, source.path())
            .map_err(|error| format!("upload of {}: {error}", names[0]))?;
        for name in &names {
            self.uploads.lock().unwrap().get_mut(*name).unwrap().is_confirmed = true;
        }
        transfer(protocol.download, target.path())
            .map_err(|error| format!("download of {}: {error}", names[0]))?;
        for (name, upload) in &files {
            if let Err(error) = upload.compare(&target.path().join(name)) {
                self.fail(format!(
                    "a download has succeeded at {}, but {error}",
                    time_of_day()
                ));
            }
        }
        Ok(())
    }

    /// Runs a script of [`clients`](super::clients) on the host of the clients, and returns its output.
    pub(super) fn run_script(
        &self,
        script: &str,
        directory: &Path,
        customer: &Customer,
        names: &[&str],
        variables: &[(&str, &str)],
    ) -> Result<String, String> {
        let mut command = Command::new("timeout");
        command.args([
            CLIENT_TIMEOUT_S,
            "sh",
            "-ec",
            &format!("{FUNCTIONS}{script}"),
            "client",
        ]);
        command.args(names).current_dir(directory).env_clear();
        command
            .env("PATH", std::env::var_os("PATH").unwrap())
            .env("HOME", &self.home);
        command.envs(variables.iter().copied()).envs([
            ("HOST", PUBLIC_ADDRESS),
            ("TOKEN", &customer.token),
            ("ASSOCIATION", &customer.key),
            ("PASSWORD", PASSWORD),
            ("LIST", &names.join(",")),
        ]);
        let output = self.net.at(CLIENT_HOST, || run(&mut command));
        let [text, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        if output.status.success() {
            return Ok(text.into_owned());
        }
        let last_line = text.lines().last().unwrap_or_default();
        Err(format!(
            "{}: {:.500} {last_line:.500}",
            output.status,
            errors.trim()
        ))
    }

    /// Returns the bytes that an association must have, and those that it can have at most.
    pub(super) fn stored_bytes(&self, association: &str) -> (u64, u64) {
        let uploads = self.uploads.lock().unwrap();
        let own = uploads
            .values()
            .filter(|upload| upload.association == association);
        own.fold((0, 0), |(least, most), upload| {
            let bytes = upload.bytes as u64;
            (least + u64::from(upload.is_confirmed) * bytes, most + bytes)
        })
    }
}
