//! Rights on files at another server, and the permission here that comes closest.

use filegrid_common::registry::Access;

use super::OldAccount;

/// Right on files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FileRight {
    List,
    Download,
    Upload,
    CreateDirectory,
    Overwrite,
    Delete,
    Rename,
}

use FileRight::{CreateDirectory, Delete, Download, List, Overwrite, Rename, Upload};

const ALL: [FileRight; 7] = [List, Download, Upload, CreateDirectory, Overwrite, Delete, Rename];

impl FileRight {
    /// Returns the rights that a permission grants.
    pub(super) fn of(access: Access) -> &'static [Self] {
        match access {
            Access::ReadOnly => &[List, Download],
            Access::WriteOnly => &[Upload, CreateDirectory],
            Access::ReadWrite => &ALL,
        }
    }

    /// Returns the name in notes and for `--waive`.
    fn name(self) -> &'static str {
        match self {
            List => "list",
            Download => "download",
            Upload => "upload",
            CreateDirectory => "mkdir",
            Overwrite => "overwrite",
            Delete => "delete",
            Rename => "rename",
        }
    }
}

impl OldAccount {
    /// Sets the permission that comes closest to the rights of the account, and records each difference.
    pub(super) fn set_rights(&mut self, has: impl Fn(FileRight) -> bool) {
        self.access = match (has(Download), has(Upload)) {
            (true, true) => Access::ReadWrite,
            (true, false) => Access::ReadOnly,
            (false, true) => Access::WriteOnly,
            (false, false) => {
                self.refusal = Some("it can neither download nor upload files".to_owned());
                return;
            }
        };
        let (granted, access) = (FileRight::of(self.access), access_name(self.access));
        for right in granted.iter().filter(|right| !has(**right)) {
            self.restrict(
                right.name(),
                &format!("it lacked this right, which {access} includes"),
            );
        }
        let lost = ALL
            .into_iter()
            .filter(|right| has(*right) && !granted.contains(right));
        let lost: Vec<_> = lost.map(FileRight::name).collect();
        if !lost.is_empty() {
            self.notes.push(format!(
                "it loses rights that {access} excludes: {}",
                lost.join(", ")
            ));
        }
    }
}

pub(super) fn access_name(access: Access) -> &'static str {
    match access {
        Access::ReadOnly => "RO",
        Access::ReadWrite => "RW",
        Access::WriteOnly => "WO",
    }
}
