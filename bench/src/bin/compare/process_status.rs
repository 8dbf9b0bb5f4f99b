//! Sizes in the status of a process.

/// Returns a size from `/proc/PID/status` in MiB, rounded up.
pub(crate) fn mebibytes(status: &str, field: &str) -> Option<u64> {
    let size = status.lines().find_map(|line| line.strip_prefix(field))?;
    let kibibytes: u64 = size.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kibibytes.div_ceil(1024))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_from_the_status_of_a_process() {
        let status = "VmHWM:\t    2049 kB\nVmRSS:\t    1024 kB\n";
        let sizes = ["VmHWM:", "VmRSS:", "RssAnon:"].map(|field| mebibytes(status, field));
        assert_eq!(sizes, [Some(3), Some(1), None]);
    }
}
