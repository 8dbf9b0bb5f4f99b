//! The written configuration: settings that differ from their defaults, with a comment each.

use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use filegrid_common::atomic_file::sync_parent;
use serde_json::Value;

use crate::config::{self, Overrides};

/// Comment at the beginning of the file.
const HEAD: &str = concat!(
    "# Configuration of filegrid, written by `filegrid init`. A change applies at the next start.\n",
    "# All other settings, with their defaults: ",
    env!("CARGO_PKG_REPOSITORY"),
    "/blob/main/node/filegrid.toml\n"
);

/// Text of the configuration.
#[derive(Default)]
pub(super) struct ConfigFile(String);

impl ConfigFile {
    /// Adds a setting: a text or a list of texts, which TOML writes as JSON does.
    pub(super) fn add(&mut self, key: &str, value: impl Into<Value>, comment: &str) {
        self.0 += &format!("\n# {comment}\n{key} = {}\n", value.into());
    }

    /// Checks the settings as a start of the node does, and writes them. Replaces an existing file.
    ///
    /// # Errors
    ///
    /// Names the wrong setting, or the file that cannot be written.
    pub(super) fn write(&self, file: &Path) -> Result<(), String> {
        let fresh = file.with_extension("new");
        create(&fresh, &format!("{HEAD}{}", self.0))?;
        if let Err(error) = config::load(Some(&fresh), std::iter::empty(), Overrides::default()) {
            // The file would only be in the way.
            let _ = std::fs::remove_file(&fresh);
            return Err(error);
        }
        let replaced = std::fs::rename(&fresh, file).and_then(|()| sync_parent(file));
        replaced.map_err(|error| format!("cannot write {}: {error}", file.display()))
    }
}

/// Creates or overwrites a file with secrets.
///
/// In a setgid directory its group may read the file. In `/etc/filegrid` that is the group of the service.
///
/// # Errors
///
/// Names the file and the cause.
pub(super) fn create(file: &Path, text: &str) -> Result<(), String> {
    let create = || -> io::Result<()> {
        let directory = file.parent().unwrap_or(Path::new("/"));
        let is_setgid = std::fs::metadata(directory)?.mode() & 0o2000 != 0;
        let mode = if is_setgid { 0o640 } else { 0o600 };
        let mut options = File::options();
        // Nobody else may open it before it has its final mode.
        options.write(true).create(true).truncate(true).mode(0o600);
        let mut created = options.open(file)?;
        created.set_permissions(Permissions::from_mode(mode))?;
        created.write_all(text.as_bytes())?;
        created.sync_all()
    };
    create().map_err(|error| format!("cannot write {}: {error}", file.display()))
}
