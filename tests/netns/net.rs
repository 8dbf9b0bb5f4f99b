//! Network namespaces as hosts, each with a link to a common bridge.

use std::fs::File;
use std::io::Write as _;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use filegrid_harness::process::spawn;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Directory of the named network namespaces.
const NAMESPACES: &str = "/run/netns";

/// Hosts with the addresses 10.0.0.1 and following.
///
/// The bridge is in a separate namespace with the address 10.0.0.254. All namespaces are removed when the
/// value is dropped.
pub(crate) struct Net {
    /// Prefix of the namespaces' names, unique among processes and tests.
    prefix: String,
    hosts: u8,
}

/// Host number of the bridge's namespace, which reaches every host.
pub(crate) const HUB: u8 = 254;

impl Net {
    /// Creates the hosts 1 to `hosts`.
    pub(crate) fn new(hosts: u8) -> Self {
        static MADE: AtomicU32 = AtomicU32::new(0);
        static FORGET: std::sync::Once = std::sync::Once::new();
        FORGET.call_once(forget_dead);
        let number = MADE.fetch_add(1, Ordering::Relaxed);
        let net = Self {
            prefix: format!("filegrid-{}-{number}", std::process::id()),
            hosts,
        };
        let hub = net.name(HUB);
        assert!(
            ip(&format!("netns add {hub}")),
            "cannot create a network namespace; run the test as root"
        );
        let mut links = "link set lo up\nlink add br0 type bridge\nlink set br0 up\n".to_owned();
        links += "addr add 10.0.0.254/24 dev br0\n";
        for host in 1..=hosts {
            let name = net.name(host);
            assert!(ip(&format!("netns add {name}")));
            links += &format!("link add v{host} type veth peer name eth0 netns {name}\n");
            links += &format!("link set v{host} master br0 up\n");
        }
        assert!(ip_in(&hub, &links));
        for host in 1..=hosts {
            let up = format!("link set lo up\naddr add 10.0.0.{host}/24 dev eth0\nlink set eth0 up\n");
            assert!(ip_in(&net.name(host), &up));
        }
        net
    }

    fn name(&self, host: u8) -> String {
        format!("{}-{host}", self.prefix)
    }

    /// Runs an action in the namespace of a host.
    ///
    /// Its connections and processes belong to the host.
    pub(crate) fn at<T>(&self, host: u8, act: impl FnOnce() -> T) -> T {
        struct Back(File);
        impl Drop for Back {
            fn drop(&mut self) {
                enter(&self.0);
            }
        }
        let there = File::open(Path::new(NAMESPACES).join(self.name(host))).unwrap();
        let _back = Back(File::open("/proc/thread-self/ns/net").unwrap());
        enter(&there);
        act()
    }

    /// Replaces the addresses of a host, or those of the bridge. Each has the form `ADDRESS/BITS`.
    pub(crate) fn set_addresses(&self, host: u8, addresses: &[&str]) {
        let device = if host == HUB { "br0" } else { "eth0" };
        let mut lines = format!("addr flush dev {device}\n");
        for address in addresses {
            lines += &format!("addr add {address} dev {device}\n");
        }
        assert!(ip_in(&self.name(host), &lines));
    }

    /// Disconnects a host from the bridge.
    pub(crate) fn disconnect(&self, host: u8) {
        assert!(ip_in(&self.name(HUB), &format!("link set v{host} down\n")));
    }

    /// Lets the packets from one host to another vanish, by a wrong hardware address.
    ///
    /// The other direction works.
    pub(crate) fn drop_packets(&self, from: u8, to: u8) {
        let line = format!("neigh replace 10.0.0.{to} lladdr 02:00:00:00:00:01 dev eth0 nud permanent\n");
        assert!(ip_in(&self.name(from), &line));
    }

    /// Ends [`Net::drop_packets`].
    pub(crate) fn pass_packets(&self, from: u8, to: u8) {
        assert!(ip_in(
            &self.name(from),
            &format!("neigh del 10.0.0.{to} dev eth0\n")
        ));
    }

    /// Reconnects a host to the bridge.
    pub(crate) fn reconnect(&self, host: u8) {
        assert!(ip_in(&self.name(HUB), &format!("link set v{host} up\n")));
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        for host in (1..=self.hosts).chain([HUB]) {
            let _ = ip(&format!("netns del {}", self.name(host)));
        }
    }
}

/// Moves this thread to a network namespace.
fn enter(namespace: &File) {
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
}

/// Removes the namespaces of killed processes.
fn forget_dead() {
    for entry in std::fs::read_dir(NAMESPACES).into_iter().flatten().flatten() {
        let name = entry.file_name().into_string().unwrap_or_default();
        let process = name
            .strip_prefix("filegrid-")
            .and_then(|rest| rest.split('-').next());
        if process.is_some_and(|process| !Path::new("/proc").join(process).exists()) {
            let _ = ip(&format!("netns del {name}"));
        }
    }
}

fn ip(line: &str) -> bool {
    batch(&[], &format!("{line}\n"))
}

fn ip_in(namespace: &str, lines: &str) -> bool {
    batch(&["-n", namespace], lines)
}

fn batch(options: &[&str], lines: &str) -> bool {
    let mut command = Command::new("ip");
    command.args(options).args(["-batch", "-"]).stdin(Stdio::piped());
    let mut running = spawn(&mut command);
    let mut input = running.stdin.take().unwrap();
    input.write_all(lines.as_bytes()).unwrap();
    drop(input);
    running.wait().unwrap().success()
}
