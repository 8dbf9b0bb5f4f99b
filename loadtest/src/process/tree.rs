//! CPU and memory usage of a process and its descendants.
//!
//! Servers that fork for each session do their work in child processes.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::stat::{self, Stat};

/// Growth of the memory since shared pages were last counted that requires another count.
const GROWTH: f64 = 1.02;

/// Latest sample of a process in the tree.
#[derive(Clone, Copy, Debug)]
struct ProcessSample {
    stat: Stat,
    /// CPU time of ended descendants that the process has not reaped yet.
    ///
    /// When it reaps them, the kernel adds their time to `stat.ended`. Until then, or forever, it is kept here.
    owed: Duration,
}

/// A process and its descendants, orphans included. Their CPU time never decreases.
#[derive(Debug)]
pub struct ProcessTree {
    root: u32,
    members: BTreeMap<u32, ProcessSample>,
    /// Peak of the memory so far.
    peak_bytes: u64,
    /// Sum of the processes' anonymous memory when shared pages were last counted.
    counted_at_bytes: u64,
}

impl ProcessTree {
    /// Creates the tree of an existing process.
    ///
    /// # Errors
    ///
    /// If the process does not exist.
    pub fn new(root: u32) -> Result<Self, String> {
        let mut tree = Self {
            root,
            members: BTreeMap::new(),
            peak_bytes: 0,
            counted_at_bytes: 0,
        };
        tree.find_processes()?;
        Ok(tree)
    }

    /// Finds the current processes of the tree.
    fn find_processes(&mut self) -> Result<(), String> {
        let mut found = BTreeMap::new();
        // Parents are read before their children. A child that ends in between is missing, and its time is owed, but
        // it is never counted twice. Orphans are known from earlier calls.
        let mut waiting: VecDeque<u32> = [self.root].into();
        let known: Vec<u32> = self.members.keys().copied().collect();
        for pid in std::iter::once(self.root).chain(known) {
            waiting.push_back(pid);
            while let Some(pid) = waiting.pop_front() {
                if found.contains_key(&pid) {
                    continue;
                }
                match stat::stat(pid) {
                    Ok(stat) => {
                        let before = self.members.get(&pid);
                        let is_another = before.is_some_and(|member| member.stat.started != stat.started);
                        // A reused process ID belongs to the tree only if it is a child in the tree.
                        if is_another && pid == self.root {
                            return Err(format!(
                                "cannot measure process {pid}: it has ended, and another one has its ID"
                            ));
                        }
                        if !is_another || found.contains_key(&stat.parent) {
                            found.insert(pid, stat);
                            waiting.extend(stat::children(pid));
                        }
                    }
                    Err(error) if pid == self.root => {
                        return Err(format!("cannot read /proc/{pid}/stat: {error}"));
                    }
                    Err(_) => {}
                }
            }
        }
        self.account(&found);
        Ok(())
    }

    /// Assigns the CPU time of ended processes to their closest living ancestors.
    fn account(&mut self, found: &BTreeMap<u32, Stat>) {
        let is_same = |pid: &u32, member: &ProcessSample| {
            found
                .get(pid)
                .is_some_and(|stat| stat.started == member.stat.started)
        };
        let mut owed: BTreeMap<u32, Duration> = BTreeMap::new();
        for (pid, member) in &self.members {
            let (mut heir, mut time) = (*pid, member.owed);
            if !is_same(pid, member) {
                time += member.stat.own + member.stat.ended;
                heir = self.living_ancestor(*pid, &is_same);
            }
            *owed.entry(heir).or_default() += time;
        }
        let member = |(pid, stat): (&u32, &Stat)| {
            let before = self.members.get(pid).filter(|member| is_same(pid, member));
            let waited_for = before.map_or(Duration::ZERO, |member| {
                stat.ended.saturating_sub(member.stat.ended)
            });
            let owed = owed
                .get(pid)
                .copied()
                .unwrap_or_default()
                .saturating_sub(waited_for);
            (*pid, ProcessSample { stat: *stat, owed })
        };
        self.members = found.iter().map(member).collect();
    }

    /// Returns the closest living ancestor of an ended process.
    fn living_ancestor(&self, pid: u32, is_there: &impl Fn(&u32, &ProcessSample) -> bool) -> u32 {
        let mut pid = pid;
        // A chain of parents is not longer than the number of members.
        for _ in 0..self.members.len() {
            let Some(parent) = self.members.get(&pid).map(|member| member.stat.parent) else {
                break;
            };
            pid = parent;
            if self
                .members
                .get(&pid)
                .is_some_and(|member| is_there(&pid, member))
            {
                return pid;
            }
        }
        self.root
    }

    /// Returns the CPU seconds of all processes so far, ended ones included.
    ///
    /// # Errors
    ///
    /// If the root process has ended.
    pub fn cpu_seconds(&mut self) -> Result<f64, String> {
        self.find_processes()?;
        Ok(self.used().as_secs_f64())
    }

    fn used(&self) -> Duration {
        let each = |member: &ProcessSample| member.stat.own + member.stat.ended + member.owed;
        self.members.values().map(each).sum()
    }

    /// Returns the anonymous memory of all processes, in bytes.
    ///
    /// Pages that processes share since a fork count once.
    ///
    /// # Errors
    ///
    /// If the root process has ended.
    pub fn memory_bytes(&mut self) -> Result<u64, String> {
        self.find_processes()?;
        Ok(self.count_pages())
    }

    /// Samples the memory of all processes, and returns the peak of all calls so far, in bytes.
    ///
    /// Shared pages are expensive to count, so that they are counted only if there may be a new peak.
    ///
    /// # Errors
    ///
    /// If the root process has ended.
    #[allow(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "compared roughly"
    )]
    pub fn memory_peak_bytes(&mut self) -> Result<u64, String> {
        self.find_processes()?;
        let quick = self
            .members
            .keys()
            .map(|pid| stat::anonymous_bytes(*pid))
            .sum::<u64>();
        let limit = (self.counted_at_bytes as f64 * GROWTH) as u64;
        if self.members.len() < 2 {
            self.peak_bytes = self.peak_bytes.max(quick);
        } else if quick > limit {
            self.counted_at_bytes = quick;
            self.peak_bytes = self.peak_bytes.max(self.count_pages());
        }
        Ok(self.peak_bytes)
    }

    fn count_pages(&self) -> u64 {
        let is_alone = self.members.len() < 2;
        let each = |pid: &u32| {
            let shared = (!is_alone).then(|| stat::proportional_bytes(*pid)).flatten();
            shared.unwrap_or_else(|| stat::anonymous_bytes(*pid))
        };
        self.members.keys().map(each).sum()
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command, Stdio};

    use super::*;

    /// Shell that runs a script and ends with the test.
    struct Shell(Child);

    impl Shell {
        fn run(script: &str) -> Self {
            let mut command = Command::new("bash");
            command
                .args(["-c", script])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped());
            Self(command.spawn().unwrap())
        }

        /// Sends a line, so that the script continues after its `read`.
        fn go_on(&mut self) {
            use std::io::Write;
            self.0.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
        }

        /// Waits for a line of output and returns it.
        fn wait(&mut self) -> String {
            use std::io::Read;
            let mut line = String::new();
            let mut byte = [0];
            while self.0.stdout.as_mut().unwrap().read(&mut byte).unwrap() > 0 && byte != *b"\n" {
                line.push(char::from(byte[0]));
            }
            line
        }
    }

    impl Drop for Shell {
        fn drop(&mut self) {
            let _ = self.0.kill();
            let _ = self.0.wait();
        }
    }

    /// Shell loop that takes some tenths of a second.
    const WORK: &str = "for ((i = 0; i < 300000; i++)); do :; done";

    #[test]
    fn children_count_while_they_live_and_when_they_have_ended() {
        let script = format!("( {WORK}; echo worked; read -r ) <&0 & wait; echo waited; read -r");
        let mut shell = Shell::run(&script);
        let mut tree = ProcessTree::new(shell.0.id()).unwrap();
        assert_eq!(shell.wait(), "worked");
        let alive = tree.cpu_seconds().unwrap();
        assert!(alive >= 0.05, "{alive}");
        assert_eq!(tree.members.len(), 2);
        shell.go_on();
        assert_eq!(shell.wait(), "waited");
        let ended = tree.cpu_seconds().unwrap();
        assert!(
            ended >= alive && ended < alive + 0.5,
            "{ended} after {alive}: the child must count once"
        );
        assert_eq!(tree.members.len(), 1);
        let anew = ProcessTree::new(shell.0.id()).unwrap().cpu_seconds().unwrap();
        assert!(
            (anew - ended).abs() < 0.02,
            "{anew} {ended}: a new tree must agree"
        );
    }

    #[test]
    #[ignore = "slow"]
    fn orphans_are_followed() {
        // The middle process ends while its child works on. Only the child reads standard input; the others wait for
        // the FIFO.
        let directory = tempfile::tempdir().unwrap();
        let gate = directory.path().join("gate");
        let mut shell = Shell::run(&format!(
            "mkfifo {gate}; ( ( echo begun; read -r; {WORK}; echo worked; read -r ) <&0 & read -r < {gate} ) ; \
             echo left; read -r < {gate}",
            gate = gate.display()
        ));
        let mut tree = ProcessTree::new(shell.0.id()).unwrap();
        assert_eq!(shell.wait(), "begun");
        let before = tree.cpu_seconds().unwrap();
        assert!(tree.members.len() >= 3, "{tree:?}");
        std::fs::write(&gate, "\n").unwrap();
        assert_eq!(shell.wait(), "left");
        shell.go_on();
        assert_eq!(shell.wait(), "worked");
        let after = tree.cpu_seconds().unwrap();
        assert!(after >= before + 0.05, "{before} {after}");
        // The orphan is no longer a child of the shell, so that a new tree does not find it.
        assert!(ProcessTree::new(shell.0.id()).unwrap().members.len() < tree.members.len());
    }

    fn seen(pid: u32, parent: u32, own: u64, ended: u64) -> (u32, Stat) {
        let stat = Stat {
            parent,
            started: 1,
            own: Duration::from_millis(own),
            ended: Duration::from_millis(ended),
        };
        (pid, stat)
    }

    #[test]
    fn nothing_is_forgotten_or_counted_twice() {
        let mut tree = ProcessTree {
            root: 1,
            members: BTreeMap::new(),
            peak_bytes: 0,
            counted_at_bytes: 0,
        };
        let mut totals = Vec::new();
        for look in [
            vec![seen(1, 0, 5, 0), seen(2, 1, 10, 0), seen(3, 2, 7, 0)],
            // Both descendants have ended but are not reaped yet.
            vec![seen(1, 0, 5, 0)],
            // They are reaped now, and had used a little more time after the last sample.
            vec![seen(1, 0, 5, 19)],
            // A process starts, ends and is never reaped.
            vec![seen(1, 0, 5, 19), seen(4, 1, 30, 0)],
            vec![seen(1, 0, 6, 19)],
            // A process with a reused ID is another one.
            vec![
                seen(1, 0, 6, 19),
                (
                    4,
                    Stat {
                        started: 9,
                        ..seen(4, 1, 2, 0).1
                    },
                ),
            ],
        ] {
            tree.account(&look.into_iter().collect());
            totals.push(tree.used().as_millis());
        }
        assert_eq!(totals, [22, 22, 24, 54, 55, 57]);
    }

    #[test]
    fn memory_is_seen_and_its_peak_is_kept() {
        let mut shell = Shell::run(
            "echo small; read -r; ( a=$(printf %30000000s x); echo large; read -r ) <&0 & wait; echo small; read -r",
        );
        let mut tree = ProcessTree::new(shell.0.id()).unwrap();
        assert_eq!(shell.wait(), "small");
        let small = tree.memory_peak_bytes().unwrap();
        assert!((1..20 << 20).contains(&small), "{small}");
        shell.go_on();
        assert_eq!(shell.wait(), "large");
        let large = tree.memory_peak_bytes().unwrap();
        assert!(large > 25 << 20, "{large}");
        shell.go_on();
        assert_eq!(shell.wait(), "small");
        assert!(tree.memory_bytes().unwrap() < large);
        assert_eq!(tree.memory_peak_bytes().unwrap(), large);
    }

    #[test]
    fn pages_shared_by_a_fork_count_once() {
        let mut shell = Shell::run(
            "a=$(printf %30000000s x); for i in 1 2 3 4; do ( echo forked; read -r ) <&0 & done; wait",
        );
        for _ in 0..4 {
            assert_eq!(shell.wait(), "forked");
        }
        let mut tree = ProcessTree::new(shell.0.id()).unwrap();
        assert!(tree.members.len() >= 5);
        let bytes = tree.memory_peak_bytes().unwrap();
        assert!(bytes > 25 << 20 && bytes < 120 << 20, "{bytes}");
    }

    #[test]
    fn nobody_there_is_said() {
        assert!(
            ProcessTree::new(u32::MAX)
                .unwrap_err()
                .contains("/proc/4294967295/stat")
        );
    }
}
