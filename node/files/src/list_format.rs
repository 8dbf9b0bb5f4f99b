//! Formats directory entries as lines: like `ls -l` for FTP and SFTP, or with the facts of MLSD.

use filegrid_common::calendar;
use filegrid_tree::{FileRow, Row, RowRef};

/// Attributes of a file or directory that FTP and SFTP show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attrs {
    /// True for a directory.
    pub directory: bool,
    /// Size in bytes.
    pub size: u64,
    /// Time of modification in Unix milliseconds.
    pub modified: i64,
    /// Time of creation in Unix milliseconds.
    pub created: i64,
}

impl Attrs {
    /// Returns the attributes of a row. A root that has no row yet (`None`) is an empty directory.
    #[must_use]
    pub fn of(row: Option<&Row>) -> Self {
        let (modified, created) = match row {
            Some(Row::File(row)) => return Self::of_file(row),
            Some(Row::Dir(row)) => (row.mtime, row.created_at),
            None => (0, 0),
        };
        Self {
            directory: true,
            size: 0,
            modified,
            created,
        }
    }

    /// Returns the attributes of a file.
    #[must_use]
    pub fn of_file(row: &FileRow) -> Self {
        Self {
            directory: false,
            size: row.size,
            modified: row.mtime,
            created: row.created_at,
        }
    }

    /// Returns the attributes of a row that is read in place.
    #[must_use]
    pub fn of_ref(row: &RowRef<'_>) -> Self {
        Self {
            directory: row.is_dir(),
            size: row.size(),
            modified: row.mtime(),
            created: row.created_at(),
        }
    }
}

/// Fact of MLSD and MLST (RFC 3659 §7.5).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fact {
    /// `file` or `dir`.
    Type,
    /// Size in bytes, for files only.
    Size,
    /// Time of modification.
    Modify,
    /// Time of creation.
    Create,
    /// Operations that the account may do.
    Perm,
}

/// All supported facts, in the order in which they are sent.
pub(crate) const FACTS: [Fact; 5] = [Fact::Type, Fact::Size, Fact::Modify, Fact::Create, Fact::Perm];

impl Fact {
    fn name(self) -> &'static str {
        match self {
            Self::Type => "type",
            Self::Size => "size",
            Self::Modify => "modify",
            Self::Create => "create",
            Self::Perm => "perm",
        }
    }
}

/// Facts that a client has selected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts(Vec<Fact>);

impl Default for Facts {
    fn default() -> Self {
        Self(FACTS.to_vec())
    }
}

impl Facts {
    /// Parses a list like `type;size;`. Unknown names are ignored.
    #[must_use]
    pub fn parse(list: &str) -> Self {
        let wanted: Vec<_> = list
            .split(';')
            .map(|name| name.trim().to_ascii_lowercase())
            .collect();
        let chosen = FACTS
            .into_iter()
            .filter(|fact| wanted.iter().any(|name| name == fact.name()));
        Self(chosen.collect())
    }

    /// Formats the selected facts for the reply to OPTS MLST.
    #[must_use]
    pub fn shown(&self) -> String {
        self.0.iter().map(|fact| format!("{};", fact.name())).collect()
    }

    /// Formats all facts for the reply to FEAT, with a star after each selected one.
    #[must_use]
    pub fn offered(&self) -> String {
        let star = |fact: &Fact| if self.0.contains(fact) { "*" } else { "" };
        FACTS
            .iter()
            .map(|fact| format!("{}{};", fact.name(), star(fact)))
            .collect()
    }

    /// Formats an entry as its facts, a space and its name.
    #[must_use]
    pub fn line(&self, name: &str, entry: &Attrs, writable: bool) -> String {
        let mut line = String::new();
        for fact in &self.0 {
            let value = match fact {
                Fact::Type if entry.directory => "dir".to_owned(),
                Fact::Type => "file".to_owned(),
                Fact::Size if entry.directory => continue,
                Fact::Size => entry.size.to_string(),
                Fact::Modify => calendar::format(entry.modified),
                Fact::Create => calendar::format(entry.created),
                Fact::Perm => perm(entry.directory, writable).to_owned(),
            };
            line += &format!("{}={value};", fact.name());
        }
        line + " " + &printable(name)
    }
}

/// Returns the value of the `perm` fact (RFC 3659 §7.5.5).
fn perm(directory: bool, writable: bool) -> &'static str {
    match (directory, writable) {
        (true, true) => "cdeflmp",
        (true, false) => "el",
        (false, true) => "adfrw",
        (false, false) => "r",
    }
}

/// Formats an entry like `ls -l`.
#[must_use]
pub fn long(name: &str, entry: &Attrs, writable: bool, now_ms: i64) -> String {
    let mode = match (entry.directory, writable) {
        (true, true) => "drwxr-xr-x",
        (true, false) => "dr-xr-xr-x",
        (false, true) => "-rw-r--r--",
        (false, false) => "-r--r--r--",
    };
    format!(
        "{mode}   1 ftp      ftp      {:>12} {} {}",
        entry.size,
        calendar::listed(entry.modified, now_ms),
        printable(name)
    )
}

/// Replaces control characters by `?`.
///
/// A name with a line break would look like two entries or replies.
#[must_use]
pub fn printable(text: &str) -> String {
    text.chars()
        .map(|character| if character.is_control() { '?' } else { character })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "a b\n.txt";
    const ENTRY: Attrs = Attrs {
        directory: false,
        size: 1234,
        modified: 1000,
        created: 0,
    };

    #[test]
    fn lines_hold_one_entry_each() {
        assert_eq!(
            long(NAME, &ENTRY, true, 1_700_000_000_000),
            "-rw-r--r--   1 ftp      ftp              1234 Jan  1  1970 a b?.txt"
        );
        assert_eq!(
            Facts::default().line(NAME, &ENTRY, false),
            "type=file;size=1234;modify=19700101000001;create=19700101000000;perm=r; a b?.txt"
        );
    }

    #[test]
    fn facts_are_chosen() {
        let facts = Facts::parse("Size;nope;TYPE;");
        assert_eq!(facts.shown(), "type;size;");
        assert_eq!(facts.offered(), "type*;size*;modify;create;perm;");
        assert_eq!(facts.line(NAME, &ENTRY, true), "type=file;size=1234; a b?.txt");
        let directory = Attrs {
            directory: true,
            ..ENTRY
        };
        assert_eq!(facts.line(NAME, &directory, true), "type=dir; a b?.txt");
    }
}
