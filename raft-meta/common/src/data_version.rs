//! Version that a data directory needs: older programs refuse the directory, and never misread it.
//!
//! The file names a program, because the number of a format would not tell the operator what to install. It rises only
//! with a format that earlier versions would misread, so most upgrades can be taken back.
//!
//! # Layout
//!
//! `DATA/version` contains the lowest version that can read the directory, such as `0.3.0`, and a line feed. Every
//! version can read a directory without this file. Version 0.1.0 ignores it.

use std::io::ErrorKind;
use std::path::Path;

use crate::atomic_file;
use crate::cluster_version::Level;

/// Version of this program.
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Lowest version that can read everything that this one writes, for nodes and members.
///
/// A change of the disk format that earlier versions would misread raises it to the version with that change.
///
/// Version 0.2.0 cannot read the stored events, the replicas of groups, and the changes that wait for the history.
const READABLE_SINCE: &str = "0.3.0";

/// Refuses a data directory that needs a later version. Marks it if it needs this one from now on.
///
/// The caller has locked the directory, and has not written anything in it.
///
/// # Errors
///
/// A message that names the needed version, or the cause if `DATA/version` cannot be read or written.
pub fn check_version(data: &Path) -> Result<(), String> {
    check(data, VERSION, READABLE_SINCE)
}

/// Marks a data directory whose registry has a cluster version.
///
/// Earlier releases then refuse the directory at their start.
///
/// # Errors
///
/// The cause if `DATA/version` cannot be read or written.
pub fn mark_cluster_version(data: &Path, version: Level) -> Result<(), String> {
    if version <= Level::BASE {
        return Ok(());
    }
    check(data, VERSION, &format!("{version}.0"))
}

fn check(data: &Path, own: &str, readable_since: &str) -> Result<(), String> {
    let path = data.join("version");
    let needed = match std::fs::read_to_string(&path) {
        Ok(text) => text.trim_end().to_owned(),
        Err(error) if error.kind() == ErrorKind::NotFound => "0.1.0".to_owned(),
        Err(error) => return Err(format!("cannot read {}: {error}", path.display())),
    };
    let number = parse(&needed).ok_or_else(|| {
        format!(
            "cannot read {}: {needed:?} is not a version; install the version that has used this directory last",
            path.display()
        )
    })?;
    if Some(number) > parse(own) {
        return Err(format!(
            "cannot use {}: it was written by filegrid {needed}, and this version, {own}, cannot read it; install \
             {needed} or later, or restore a backup from before the upgrade",
            data.display()
        ));
    }
    if Some(number) < parse(readable_since) {
        atomic_file::replace(&path, format!("{readable_since}\n").as_bytes())
            .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    }
    Ok(())
}

/// Parses a version such as `0.3.0` or `0.3.0-beta.1`. The part after the hyphen does not count.
fn parse(version: &str) -> Option<[u32; 3]> {
    let (release, _) = version.split_once('-').unwrap_or((version, ""));
    let numbers: Option<Vec<u32>> = release.split('.').map(|number| number.parse().ok()).collect();
    numbers?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_marked_once_earlier_versions_cannot_read_it() {
        let directory = tempfile::tempdir().unwrap();
        let (data, mark) = (directory.path(), directory.path().join("version"));
        check(data, "0.9.0", "0.1.0").unwrap();
        assert!(!mark.exists());
        check(data, "0.10.0", "0.10.0").unwrap();
        check(data, "0.11.2", "0.10.0").unwrap();
        assert_eq!(std::fs::read_to_string(&mark).unwrap(), "0.10.0\n");
        let refused = check(data, "0.9.0", "0.1.0").unwrap_err();
        for named in [data.to_str().unwrap(), "filegrid 0.10.0", "version, 0.9.0"] {
            assert!(refused.contains(named), "{refused}");
        }
        assert_eq!(std::fs::read_to_string(&mark).unwrap(), "0.10.0\n");
    }

    #[test]
    fn a_damaged_mark_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        for text in ["", "1.2", "0.x.0"] {
            std::fs::write(directory.path().join("version"), text).unwrap();
            let refused = check(directory.path(), "0.9.0", "0.1.0").unwrap_err();
            assert!(refused.contains("is not a version"), "{refused}");
        }
    }

    #[test]
    fn this_version_reads_its_own_format() {
        assert!(parse(VERSION).is_some());
        assert!(parse(READABLE_SINCE) <= parse(VERSION));
    }
}
