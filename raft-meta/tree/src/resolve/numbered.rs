//! Finds free names for new files whose own names are taken, such as `report (1).pdf`.

use super::Resolver;
use super::lookup::Found;
use crate::{DirId, NAME_MAX_BYTES, TreeError, TreePath};

/// Longest extension, with its full stop, that stays at the end of a name.
const EXTENSION_MAX_BYTES: usize = 16;

impl Resolver<'_> {
    /// Returns the path at which a new file replaces nothing.
    ///
    /// The first `fixed` names of `path` stay. `make` creates these directories if they are missing.
    pub(super) fn free_path(
        &mut self,
        path: &TreePath,
        fixed: usize,
        make: bool,
    ) -> Result<TreePath, TreeError> {
        let below: Vec<_> = path.names().skip(fixed).collect();
        let Some((file, directories)) = below.split_last() else {
            return Ok(path.clone());
        };
        let mut free: String = path.names().take(fixed).flat_map(|name| ["/", name]).collect();
        // A directory that does not exist yet has no names that are taken.
        let mut directory = Some(self.directory(&free, make)?);
        for wanted in directories {
            let (name, found) = self.free_name(directory, wanted, true)?;
            directory = match found {
                Found::Directory(id) => Some(id),
                Found::File | Found::Nothing => None,
            };
            free.extend(["/", name.as_str()]);
        }
        free.extend(["/", self.free_name(directory, file, false)?.0.as_str()]);
        Ok(TreePath::from_walk(&free))
    }

    /// Returns a name in a directory that is free, or that a directory has if `accepts_directory`.
    fn free_name(
        &mut self,
        directory: Option<DirId>,
        wanted: &str,
        accepts_directory: bool,
    ) -> Result<(String, Found), TreeError> {
        let Some(directory) = directory else {
            return Ok((wanted.to_owned(), Found::Nothing));
        };
        let is_taken = |found: Found| match found {
            Found::Directory(_) => !accepts_directory,
            Found::File => true,
            Found::Nothing => false,
        };
        let found = self.find(directory, wanted)?;
        if !is_taken(found) {
            return Ok((wanted.to_owned(), found));
        }
        // Phones send thousands of files with one name, so the search takes steps that double, then halve.
        let (mut taken, mut free) = (0_u64, 1_u64);
        while is_taken(self.find(directory, &numbered(wanted, free))?) {
            (taken, free) = (free, free * 2);
        }
        while free - taken > 1 {
            let middle = taken + (free - taken) / 2;
            if is_taken(self.find(directory, &numbered(wanted, middle))?) {
                taken = middle;
            } else {
                free = middle;
            }
        }
        let name = numbered(wanted, free);
        let found = self.find(directory, &name)?;
        Ok((name, found))
    }
}

/// Adds a number to a name, in front of its extension. Shortens a name that would be too long.
#[must_use]
pub fn numbered(name: &str, number: u64) -> String {
    let (stem, extension) = match name.rfind('.') {
        Some(at) if at > 0 && name.len() - at <= EXTENSION_MAX_BYTES => name.split_at(at),
        _ => (name, ""),
    };
    let end = format!(" ({number}){extension}");
    let stem_bytes = stem.floor_char_boundary(NAME_MAX_BYTES.saturating_sub(end.len()));
    format!("{}{end}", stem.get(..stem_bytes).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_stand_in_front_of_extensions() {
        for (name, expected) in [
            ("report.pdf", "report (7).pdf"),
            ("a.tar.gz", "a.tar (7).gz"),
            ("name", "name (7)"),
            (".profile", ".profile (7)"),
            ("a. long sentence about it", "a. long sentence about it (7)"),
        ] {
            assert_eq!(numbered(name, 7), expected);
        }
        for long in ["é".repeat(127) + ".jpg", "é".repeat(127)] {
            let name = numbered(&long, 10);
            assert!(name.len() <= NAME_MAX_BYTES && name.contains(" (10)"), "{name}");
        }
    }
}
