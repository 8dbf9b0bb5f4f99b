//! Oracle: what each account was granted since when, and which requests must succeed or fail.
//!
//! Paths have no slash at their end, so the root is empty.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// Set of rights, with one bit for each of [`NAMES`].
pub(super) type Rights = u8;

const NAMES: [&str; 7] = [
    "list",
    "download",
    "upload",
    "mkdir",
    "overwrite",
    "delete",
    "rename",
];
pub(super) const LIST: Rights = 1;
pub(super) const DOWNLOAD: Rights = 1 << 1;
/// `upload` and `mkdir`, which the model grants only together.
pub(super) const CREATE: Rights = 0b11 << 2;
pub(super) const DELETE: Rights = 1 << 5;
pub(super) const READ: Rights = LIST | DOWNLOAD;
pub(super) const ALL: Rights = 0b111_1111;

/// Identities of entries, by path. The name and the content of a file contain its identity.
pub(super) type Tree = BTreeMap<String, usize>;

/// Required outcome of a request. Where several rules apply, the greatest verdict holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Allowed,
    Unspecified,
    Refused,
}

impl Verdict {
    pub(super) fn of(must_succeed: bool, may_succeed: bool) -> Self {
        match (must_succeed, may_succeed) {
            (_, false) => Self::Refused,
            (true, true) => Self::Allowed,
            (false, true) => Self::Unspecified,
        }
    }
}

pub(super) fn names_of(rights: Rights) -> Vec<&'static str> {
    let names = NAMES.into_iter().enumerate();
    names
        .filter(|(bit, _)| rights & (1_u8 << *bit) != 0)
        .map(|(_, name)| name)
        .collect()
}

fn parse_rights(names: &Value) -> Rights {
    let bit_of = |name: &Value| 1_u8 << NAMES.iter().position(|known| name == *known).unwrap();
    names.as_array().unwrap().iter().map(bit_of).sum()
}

pub(super) fn contains(rights: Rights, needed: Rights) -> bool {
    rights & needed == needed
}

pub(super) fn below<'p>(path: &'p str, directory: &str) -> Option<&'p str> {
    path.strip_prefix(directory)
        .filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

pub(super) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

pub(super) fn is_file(path: &str) -> bool {
    path.contains("/file-")
}

/// Returns true for a file, or a directory with one. A grant may create empty directories.
pub(super) fn has_files(tree: &Tree, top: &str) -> bool {
    tree.keys()
        .any(|path| is_file(path) && below(path, top).is_some())
}

/// Returns the entries at and below `from`, with the paths that they have after a move to `to`.
pub(super) fn moved(tree: &Tree, from: &str, to: &str) -> Tree {
    tree.iter()
        .filter_map(|(path, id)| Some((format!("{to}{}", below(path, from)?), *id)))
        .collect()
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Place {
    name: String,
    pub(super) path: String,
    rights: Rights,
}

/// Root and folders of a user.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Grant {
    /// The root, and then the folders.
    pub(super) places: Vec<Place>,
    /// Paths of the places, and of the entries that they hide. Rights change nowhere else.
    borders: BTreeSet<String>,
}

impl Grant {
    pub(super) fn of_root(path: &str, rights: Rights) -> Self {
        Self {
            places: vec![Place {
                name: String::new(),
                path: path.to_owned(),
                rights,
            }],
            borders: BTreeSet::from([path.to_owned()]),
        }
    }

    /// Reads an account with `RW` on its root, in the format of the operator's API.
    pub(super) fn parse(account: &Value) -> Self {
        let path_in = |field: &Value| field.as_str().map(|path| path.trim_end_matches('/').to_owned());
        let mut grant = Self::of_root(&path_in(&account["chroot"]).unwrap(), ALL);
        let mut folders = account["folders"].as_array().cloned().unwrap_or_default();
        folders.sort_by_key(|folder| path_in(&folder["name"]));
        for folder in folders {
            let name = format!("/{}", folder["name"].as_str().unwrap());
            let covered = grant.path_of(&name);
            let path = path_in(&folder["path"]).unwrap_or_else(|| covered.clone());
            let rights = parse_rights(&folder["rights"]);
            grant.borders.extend([covered, path.clone()]);
            grant.places.push(Place { name, path, rights });
        }
        grant
    }

    pub(super) fn root(&self) -> &str {
        &self.places[0].path
    }

    fn path_of(&self, named: &str) -> String {
        let places = self
            .places
            .iter()
            .filter_map(|place| Some((place, below(named, &place.name)?)));
        let (place, rest) = places.min_by_key(|(_, rest)| rest.len()).unwrap();
        format!("{}{rest}", place.path)
    }

    fn place_of(&self, path: &str) -> Option<(&Place, String)> {
        let places = self
            .places
            .iter()
            .filter_map(|place| Some((place, below(path, &place.path)?)));
        let (place, rest) = places.min_by_key(|(_, rest)| rest.len())?;
        let named = format!("{}{rest}", place.name);
        (self.path_of(&named) == path).then_some((place, named))
    }

    /// Returns the path by which the user names a path of the tree, even without rights there.
    pub(super) fn name_of(&self, path: &str) -> Option<String> {
        self.place_of(path).map(|(_, named)| named)
    }

    pub(super) fn rights_at(&self, path: &str) -> Rights {
        self.place_of(path).map_or(0, |(place, _)| place.rights)
    }

    pub(super) fn has(&self, rights: Rights, path: &str) -> bool {
        contains(self.rights_at(path), rights)
    }

    /// Returns true if the user has all rights on an entry, which neither is nor contains a border.
    pub(super) fn owns(&self, path: &str) -> bool {
        self.has(ALL, path) && self.borders.iter().all(|border| below(border, path).is_none())
    }

    /// Returns the rights at a path, and at each border below it.
    fn rights_within(&self, path: &str) -> Vec<Rights> {
        let inner = self.borders.iter().filter(|border| below(border, path).is_some());
        inner
            .map(|border| self.rights_at(border))
            .chain([self.rights_at(path)])
            .collect()
    }

    /// Returns true if a shared folder hides an entry, on which the user's jobs keep their rights.
    pub(super) fn hides_entries(&self) -> bool {
        self.borders.iter().any(|border| self.name_of(border).is_none())
    }

    fn is_restricted(&self, path: &str) -> bool {
        !self.has(self.rights_at(parent(path)), path)
    }

    /// Returns true if one of `holders` has each right of this grant, at every path.
    pub(super) fn is_within(&self, holders: &[&Self]) -> bool {
        let mut borders = holders
            .iter()
            .flat_map(|holder| &holder.borders)
            .chain(&self.borders);
        borders.all(|path| {
            let held = holders.iter().fold(0, |all, holder| all | holder.rights_at(path));
            contains(held, self.rights_at(path))
        })
    }

    /// Returns true if a folder that is not just for reading shows a directory beyond a manager's reach.
    pub(super) fn has_inbox_beyond(&self, manager: &Self) -> bool {
        let mut folders = self.places[1..].iter();
        folders.any(|folder| folder.rights != READ && manager.name_of(&folder.path).is_none())
    }

    /// Returns true if an upload folder beyond a manager's reach leads elsewhere in a new grant.
    pub(super) fn is_redirected(&self, manager: &Self, new: &Self) -> bool {
        self.places[1..].iter().any(|folder| {
            contains(folder.rights, CREATE)
                && manager.name_of(&folder.path).is_none()
                && new.path_of(&folder.name) != folder.path
        })
    }

    /// Decides if a manager with this grant changes or deletes a user with another one.
    pub(super) fn control_of(&self, other: &Self) -> Verdict {
        // Rights that the user has beyond the manager's reach need not protect the user.
        let mut borders = self.borders.iter().chain(&other.borders);
        let is_exceeded =
            borders.any(|path| self.name_of(path).is_some() && !self.has(other.rights_at(path), path));
        Verdict::of(
            other.is_within(&[self]),
            self.name_of(other.root()).is_some() && !is_exceeded,
        )
    }
}

/// Present grant of an account, and what follows from its past.
#[derive(Default)]
pub(super) struct Entitlement {
    pub(super) grant: Grant,
    /// Rights that the account has had without a break since an entry was last at a path.
    kept: BTreeMap<(usize, String), Rights>,
    /// Directories that were at the path of a restriction; true while that restriction lasts.
    restricted: BTreeMap<(usize, String), bool>,
}

impl Entitlement {
    /// Takes note of the present tree and grant.
    pub(super) fn update(&mut self, tree: &Tree) {
        for ((_, path), rights) in &mut self.kept {
            *rights &= self.grant.rights_at(path);
        }
        for ((_, border), has_lasted) in &mut self.restricted {
            *has_lasted &= self.grant.is_restricted(border);
        }
        for (path, id) in tree {
            self.kept.insert((*id, path.clone()), self.grant.rights_at(path));
            if self.grant.borders.contains(path) && self.grant.is_restricted(path) {
                self.restricted.insert((*id, path.clone()), true);
            }
        }
    }

    /// Takes note of restored entries, to which a later restriction of their old paths may apply.
    pub(super) fn note_restore(&mut self, entries: &Tree) {
        for (path, id) in entries {
            if self.grant.is_restricted(path) {
                self.restricted.entry((*id, path.clone())).or_insert(false);
            }
        }
    }

    /// Returns the rights on an entry that was deleted at a path.
    pub(super) fn rights_kept(&self, id: usize, path: &str) -> Rights {
        self.kept.get(&(id, path.to_owned())).copied().unwrap_or(0)
    }

    pub(super) fn may_know(&self, file: usize) -> bool {
        self.kept
            .iter()
            .any(|((id, _), rights)| *id == file && contains(*rights, LIST))
    }

    pub(super) fn was_restricted(&self, directory: usize) -> bool {
        self.restricted.keys().any(|(id, _)| *id == directory)
    }

    /// Decides if the account's restrictions let anybody move or restore the entry `from`.
    pub(super) fn judge_move(&self, entries: &Tree, from: &str, to: &str) -> Verdict {
        let (grant, mut verdict) = (&self.grant, Verdict::Allowed);
        // A restriction binds only a directory that it has applied to, and that has something to expose.
        let present = grant.borders.iter().filter(|border| grant.is_restricted(border));
        let remembered = self.restricted.iter().filter_map(|((id, border), has_lasted)| {
            let (path, _) = entries.iter().find(|(_, other)| *other == id)?;
            Some((path, border, *has_lasted && has_files(entries, path)))
        });
        for (old, border, is_binding) in present.map(|border| (border, border, false)).chain(remembered) {
            let Some(rest) = below(old, from) else { continue };
            let (new, limit) = (format!("{to}{rest}"), grant.rights_at(border));
            let least = grant
                .rights_within(old)
                .into_iter()
                .fold(limit, |all, rights| all & rights);
            let is_harmless = grant
                .rights_within(&new)
                .into_iter()
                .all(|rights| contains(least, rights));
            let is_lifted = is_binding && !contains(limit | grant.rights_at(old), grant.rights_at(&new));
            verdict = verdict.max(Verdict::of(is_harmless, !is_lifted));
        }
        verdict
    }
}
