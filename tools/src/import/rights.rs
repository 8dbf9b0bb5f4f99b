//! Rights on files at another server, and their equivalent here.

use filegrid_common::registry::{Access, FileRights, Folder, Right, Rights};

use super::OldAccount;

/// Directory of an account with rights of its own at the other server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OldFolder {
    /// Path at which the account sees it.
    pub name: String,
    /// Directory of the other machine that it shows; `None` if it is the one in the home directory.
    pub source: Option<String>,
    /// Rights in it.
    pub rights: Rights,
}

impl OldAccount {
    /// Sets the rights on the root, and the permission that contains them.
    pub(super) fn set_rights(&mut self, has: impl Fn(Right) -> bool) {
        self.rights = Right::ALL.into_iter().filter(|right| has(*right)).collect();
        self.access = self.rights.into();
    }

    /// Adds the rights that `--waive` names, if the account could upload or download such files.
    pub(super) fn waive_rights(&mut self, is_waived: impl Fn(&str) -> bool) {
        let usual = match (self.rights.has(Right::Download), self.rights.has(Right::Upload)) {
            (true, true) => Rights::ALL,
            (true, false) => Access::ReadOnly.into(),
            (false, true) => Access::WriteOnly.into(),
            (false, false) => Rights::NONE,
        };
        for right in usual.iter().filter(|right| is_waived(right.name())) {
            if !self.rights.has(right) {
                self.rights = self.rights.or(Rights::of(&[right]));
                self.notes
                    .push(format!("waived: {}: it lacked this right", right.name()));
            }
        }
        if is_waived("permissions")
            && self
                .folders
                .iter()
                .any(|folder| !folder.rights.contains(self.rights))
        {
            self.folders
                .iter_mut()
                .for_each(|folder| folder.rights = folder.rights.or(self.rights));
            self.notes
                .push("waived: permissions: it had fewer rights in some directories".to_owned());
        }
    }

    /// Returns the rights and folders here. `path_of` translates a directory of the other machine.
    pub(super) fn file_rights(
        &mut self,
        path_of: impl Fn(&str) -> Result<String, String>,
    ) -> Result<FileRights, String> {
        let mut folders = Vec::new();
        for OldFolder { name, source, rights } in std::mem::take(&mut self.folders) {
            let path = source.as_ref().and_then(|source| path_of(source).ok());
            match (&source, &path) {
                (Some(source), None) => self.notes.push(format!(
                    "its virtual folder {name} is lost: {source} is not below --strip; add it with account update"
                )),
                (Some(source), Some(path)) => {
                    let note = format!("its folder {name} shows {path}: import the files of {source} there");
                    self.notes.push(note);
                }
                (None, _) => {}
            }
            folders.push(Folder {
                name: name.trim_matches('/').to_owned(),
                path,
                rights,
            });
        }
        let rights = FileRights {
            // A node of an earlier version refuses the field.
            rights: Some(self.rights).filter(|rights| *rights != self.access.into()),
            folders,
        };
        if rights.anywhere(self.access) == Rights::NONE {
            return Err("it has no right on files".to_owned());
        }
        let limited = rights.rights.map(|rights| ("/", rights));
        for (name, rights) in limited
            .into_iter()
            .chain(rights.folders.iter().map(|one| (one.name.as_str(), one.rights)))
        {
            let names: Vec<_> = rights.iter().map(Right::name).collect();
            let allowed = if names.is_empty() {
                "nothing".to_owned()
            } else {
                format!("only {}", names.join(", "))
            };
            if rights != Rights::ALL {
                self.notes
                    .push(format!("/{} allows {allowed}", name.trim_start_matches('/')));
            }
        }
        Ok(rights)
    }
}

pub(super) fn access_name(access: Access) -> &'static str {
    match access {
        Access::ReadOnly => "RO",
        Access::ReadWrite => "RW",
        Access::WriteOnly => "WO",
    }
}
