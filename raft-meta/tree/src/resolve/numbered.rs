//! Finds free names for new files whose own names are taken, such as `report (1).pdf`.

use super::Resolver;
use crate::{DirId, NAME_MAX_BYTES, Row, TreeError, TreePath};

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
            let name = self.free_name(directory, wanted, |row| matches!(row, Row::Dir(_)))?;
            directory = match directory.map(|directory| self.row(directory, &name)) {
                Some(row) => match row? {
                    Some(Row::Dir(row)) => Some(row.id),
                    _ => None,
                },
                None => None,
            };
            free.extend(["/", name.as_str()]);
        }
        free.extend(["/", self.free_name(directory, file, |_| false)?.as_str()]);
        Ok(TreePath::from_walk(&free))
    }

    /// Returns a name in a directory that is free, or that belongs to an entry that `accepts` accepts.
    fn free_name(
        &self,
        directory: Option<DirId>,
        wanted: &str,
        accepts: impl Fn(&Row) -> bool,
    ) -> Result<String, TreeError> {
        let Some(directory) = directory else {
            return Ok(wanted.to_owned());
        };
        let is_taken = |name: &str| -> Result<bool, TreeError> {
            let row = self.row(directory, name)?;
            Ok(row.is_some_and(|row| !accepts(&row)))
        };
        if !is_taken(wanted)? {
            return Ok(wanted.to_owned());
        }
        // Phones send thousands of files with one name, so the search takes steps that double, then halve.
        let (mut taken, mut free) = (0_u64, 1_u64);
        while is_taken(&numbered(wanted, free))? {
            (taken, free) = (free, free * 2);
        }
        while free - taken > 1 {
            let middle = taken + (free - taken) / 2;
            if is_taken(&numbered(wanted, middle))? {
                taken = middle;
            } else {
                free = middle;
            }
        }
        Ok(numbered(wanted, free))
    }
}

/// Adds a number to a name, in front of its extension. Shortens a name that would be too long.
fn numbered(name: &str, number: u64) -> String {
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
