//! Properties of the machine that affect the results.

use std::fs::File;
use std::io::{Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::process::Command;

use loadtest::clock;
use serde::{Deserialize, Serialize};

/// Number of writes of which the flush time is the median.
const FLUSHES: usize = 101;

/// Hardware, kernel and commit of a measurement.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Machine {
    /// Model of the CPU.
    pub(crate) cpu: String,
    /// True if the CPU has instructions for SHA-256.
    #[serde(default)]
    pub(crate) has_sha_instructions: bool,
    /// Number of cores that the benchmark may use.
    pub(crate) cores: usize,
    memory_gib: u64,
    filesystem: String,
    kernel: String,
    congestion_control: String,
    /// Median time to write and flush 4 KiB, in microseconds.
    flush_us: f64,
    /// Limit of the disk for sequential writes, if it was measured.
    pub(crate) write_mib_s: Option<f64>,
    /// Day of the measurement, as in `2026-12-31`.
    pub(crate) day: String,
    /// Commit of the working directory.
    pub(crate) commit: String,
}

impl Machine {
    /// Collects the properties of this machine and of the disk that contains `directory`.
    ///
    /// # Errors
    ///
    /// If `directory` is not writable.
    pub(crate) fn inspect(directory: &Path) -> Result<Self, String> {
        let processors = read("/proc/cpuinfo");
        let model = processors
            .lines()
            .find_map(|line| line.strip_prefix("model name"));
        let memory = read("/proc/meminfo");
        let kib = memory.lines().find_map(|line| {
            let size = line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB")?;
            size.parse::<u64>().ok()
        });
        Ok(Self {
            cpu: model.map_or_else(
                || "unknown CPU".to_owned(),
                |model| model.trim_start_matches([':', ' ', '\t']).to_owned(),
            ),
            has_sha_instructions: lists_sha_instructions(&processors),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            memory_gib: kib.map_or(0, |kib| (kib + (1 << 19)) >> 20),
            filesystem: first_line(
                "findmnt",
                &["-n", "-o", "FSTYPE", "-T", &directory.to_string_lossy()],
            ),
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            congestion_control: read("/proc/sys/net/ipv4/tcp_congestion_control")
                .trim()
                .to_owned(),
            flush_us: flush_us(directory).map_err(|error| format!("{}: {error}", directory.display()))?,
            write_mib_s: None,
            day: first_line("date", &["-u", "+%Y-%m-%d"]),
            commit: first_line("git", &["describe", "--always", "--dirty"]),
        })
    }

    /// Returns the CPU model without trademarks and clock rate, for headings: `Intel Xeon`.
    pub(crate) fn name(&self) -> String {
        let model = self.cpu.split('@').next().unwrap_or_default();
        let model = model.replace("(R)", "").replace("(TM)", "");
        let words = model
            .split_whitespace()
            .filter(|word| *word != "Processor" && *word != "CPU");
        words.take(3).collect::<Vec<_>>().join(" ")
    }

    /// Returns the name in the form for file names: `intel-xeon`.
    pub(crate) fn slug(&self) -> String {
        self.name()
            .to_lowercase()
            .replace(|letter: char| !letter.is_ascii_alphanumeric(), "-")
    }

    /// Says whether the CPU has SHA instructions, in words that follow its name.
    pub(crate) fn sha_support(&self) -> &'static str {
        if self.has_sha_instructions {
            "with SHA instructions"
        } else {
            "without SHA instructions"
        }
    }

    /// Formats all properties as a sentence.
    pub(crate) fn describe(&self) -> String {
        format!(
            "{} {}, {} cores, {} GiB of memory, {} on a disk that flushes 4 KiB in {:.0} µs{}, Linux {}, \
             TCP with {}, on {}, at commit {}",
            self.cpu,
            self.sha_support(),
            self.cores,
            self.memory_gib,
            self.filesystem,
            self.flush_us,
            self.write_mib_s
                .map(|rate| format!(" and writes {rate:.0} MiB/s sequentially"))
                .unwrap_or_default(),
            self.kernel,
            self.congestion_control,
            self.day,
            self.commit
        )
    }
}

fn flush_us(directory: &Path) -> std::io::Result<f64> {
    let path = directory.join("flush");
    let mut file = File::create(&path)?;
    let mut times = Vec::with_capacity(FLUSHES);
    for _ in 0..FLUSHES {
        let begun = clock::now();
        file.seek(SeekFrom::Start(0))?;
        file.write_all(&[1; 4096])?;
        file.sync_data()?;
        times.push(begun.elapsed().as_secs_f64() * 1e6);
    }
    std::fs::remove_file(path)?;
    times.sort_by(f64::total_cmp);
    Ok(times.get(FLUSHES / 2).copied().unwrap_or_default())
}

/// Returns true if the text of `/proc/cpuinfo` has the flag for SHA-256 instructions of x86 or ARM.
fn lists_sha_instructions(processors: &str) -> bool {
    let mut words = processors.split_whitespace();
    words.any(|word| word == "sha_ni" || word == "sha2")
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Returns the first line of a command's output, or a question mark if there is none.
fn first_line(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    let text = text.unwrap_or_default();
    match text.lines().next().unwrap_or_default().trim() {
        "" => "?".to_owned(),
        line => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sha_instructions_are_recognised_by_their_flags() {
        assert!(lists_sha_instructions("flags\t: avx2 sha_ni bmi2\n"));
        assert!(lists_sha_instructions("Features\t: aes sha1 sha2\n"));
        assert!(!lists_sha_instructions("flags\t: avx2 bmi2\n"));
    }

    #[test]
    fn names_are_short() {
        let mut machine = Machine::inspect(&std::env::temp_dir()).unwrap();
        for (cpu, name, slug) in [
            ("Intel(R) Xeon(R) Processor @ 2.50GHz", "Intel Xeon", "intel-xeon"),
            ("AMD EPYC", "AMD EPYC", "amd-epyc"),
            ("AMD EPYC 9R14", "AMD EPYC 9R14", "amd-epyc-9r14"),
        ] {
            machine.cpu = cpu.to_owned();
            assert_eq!((machine.name().as_str(), machine.slug().as_str()), (name, slug));
        }
    }
}
