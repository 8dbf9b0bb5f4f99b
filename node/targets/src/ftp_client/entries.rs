//! Lines of listings: `MLSD` (RFC 3659, section 7), and `LIST` in the forms of Unix and Windows. Pure.

use chrono::NaiveDate;

/// Kind of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EntryKind {
    File,
    Directory,
    /// The listed directory, or its parent.
    Ancestor,
    /// A link or a special file.
    Other,
}

/// Entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FtpEntry {
    pub(super) name: String,
    pub(super) kind: EntryKind,
    pub(super) size: u64,
    /// Modification time in Unix milliseconds. `LIST` has no exact one.
    pub(super) modified_at: Option<i64>,
    /// Identity that all names of one directory share.
    pub(super) unique: Option<String>,
}

impl FtpEntry {
    fn new(name: &str, kind: EntryKind, size: u64) -> Self {
        Self {
            name: name.to_owned(),
            kind: if matches!(name, "." | "..") {
                EntryKind::Ancestor
            } else {
                kind
            },
            size,
            modified_at: None,
            unique: None,
        }
    }
}

/// Parses `YYYYMMDDHHMMSS` in UTC. Fractions are dropped: a server may have them in only some replies.
pub(super) fn parse_time(text: &str) -> Option<i64> {
    let digits = text.split('.').next().filter(|digits| digits.len() == 14)?;
    let field = |start: usize, end: usize| digits.get(start..end)?.parse::<u32>().ok();
    let date = NaiveDate::from_ymd_opt(field(0, 4)?.cast_signed(), field(4, 6)?, field(6, 8)?)?;
    let time = date.and_hms_opt(field(8, 10)?, field(10, 12)?, field(12, 14)?)?;
    Some(time.and_utc().timestamp_millis())
}

/// Parses a line such as `type=file;size=3;modify=20260101000000; a.txt`.
pub(super) fn parse_facts(line: &str) -> Option<FtpEntry> {
    let (facts, name) = line.split_once("; ").or_else(|| line.split_once(' '))?;
    let fact = |wanted: &str| {
        let mut pairs = facts.split(';').filter_map(|fact| fact.split_once('='));
        pairs.find_map(|(name, value)| name.eq_ignore_ascii_case(wanted).then_some(value))
    };
    let (kind, size) = match fact("type")?.to_ascii_lowercase().as_str() {
        "file" => (EntryKind::File, fact("size")?.parse().ok()?),
        "dir" => (EntryKind::Directory, 0),
        "cdir" | "pdir" => (EntryKind::Ancestor, 0),
        _ => (EntryKind::Other, 0),
    };
    Some(FtpEntry {
        modified_at: fact("modify").and_then(parse_time),
        unique: fact("unique").map(str::to_owned),
        ..FtpEntry::new(name, kind, size)
    })
}

/// Parses a line of `LIST`.
pub(super) fn parse_list_line(line: &str) -> Option<FtpEntry> {
    if line.starts_with(|mark: char| mark.is_ascii_digit()) {
        parse_windows(line)
    } else {
        parse_unix(line)
    }
}

/// Returns the next word, and the text behind the one space after it.
fn next_word(text: &str) -> Option<(&str, &str)> {
    text.trim_start_matches(' ').split_once(' ')
}

/// Parses `-rw-r--r-- 1 owner group 3 Jan 01 00:00 a.txt`.
///
/// Servers differ in the columns before the size.
fn parse_unix(line: &str) -> Option<FtpEntry> {
    const MONTHS: [&str; 12] = [
        "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
    ];
    let (mode, mut rest) = next_word(line).filter(|(mode, _)| mode.len() >= 10)?;
    let kind = match mode.bytes().next()? {
        b'-' => EntryKind::File,
        b'd' => EntryKind::Directory,
        _ => EntryKind::Other,
    };
    let name_behind_date = |text| {
        let (_, text) = next_word(text).filter(|(month, _)| MONTHS.contains(month))?;
        let (_, text) = next_word(text).filter(|(day, _)| day.parse::<u8>().is_ok())?;
        let is_time =
            |word: &str| word.len() >= 4 && word.bytes().all(|byte| byte.is_ascii_digit() || byte == b':');
        next_word(text)
            .filter(|(time, _)| is_time(time))
            .map(|(_, name)| name)
    };
    loop {
        let (word, behind) = next_word(rest)?;
        if let (Ok(size), Some(name)) = (word.parse(), name_behind_date(behind)) {
            return Some(FtpEntry::new(name, kind, size));
        }
        rest = behind;
    }
}

/// Parses `01-31-26  09:00AM  3 a.txt`, where a directory has `<DIR>` in place of the size.
fn parse_windows(line: &str) -> Option<FtpEntry> {
    let (_, rest) = next_word(line).filter(|(date, _)| date.contains('-'))?;
    let (_, rest) = next_word(rest).filter(|(time, _)| time.contains(':'))?;
    Some(match next_word(rest)? {
        ("<DIR>", name) => FtpEntry::new(name.trim_start(), EntryKind::Directory, 0),
        (size, name) => FtpEntry::new(name, EntryKind::File, size.parse().ok()?),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn lines_of_list_are_parsed() {
        use EntryKind::{Ancestor, Directory, File, Other};
        for (line, name, kind, size) in [
            ("-rw-r--r--    1 0    0     12 Jan 01 00:00 a b", "a b", File, 12),
            (
                "-rw-r--r-- 1 Jan 5 Feb  1  2020  7 Mar 01 2020 x",
                " 7 Mar 01 2020 x",
                File,
                5,
            ),
            ("drwxr-xr-x 2 a b 0 Dec 31 23:59 sub", "sub", Directory, 0),
            ("drwxr-xr-x 2 a b 0 Dec 31 23:59 ..", "..", Ancestor, 0),
            ("lrwxrwxrwx 1 a b 1 Dec 31 23:59 a -> .", "a -> .", Other, 1),
            ("01-31-26  09:00AM       <DIR>          a b", "a b", Directory, 0),
            ("01-31-2026  21:00             31 a b", "a b", File, 31),
        ] {
            assert_eq!(
                parse_list_line(line),
                Some(FtpEntry::new(name, kind, size)),
                "{line}"
            );
        }
        for line in ["total 8", "", "a.txt", "550 No such file or directory"] {
            assert_eq!(parse_list_line(line), None, "{line}");
        }
    }

    #[test]
    fn facts_are_parsed_in_any_case_and_order() {
        let entry = parse_facts("Size=3;modify=19700101000002.5;Type=File;  a; b").unwrap();
        assert_eq!(
            (entry.name.as_str(), entry.size, entry.modified_at),
            (" a; b", 3, Some(2000))
        );
        let link = parse_facts("type=OS.unix=slink:/a b;size=1; c").unwrap();
        assert_eq!((link.name.as_str(), link.kind), ("c", EntryKind::Other));
        assert_eq!(parse_facts("type=file; without-size"), None);
    }

    proptest! {
        #[test]
        fn names_survive_both_forms(name in "[a1 ;=:ü-]{1,12}") {
            let listed = parse_list_line(&format!("-rw-r--r-- 1 0 0 1 Jan 01 00:00 {name}")).unwrap();
            prop_assert_eq!(&listed.name, &name);
            prop_assert_eq!(&parse_facts(&format!("type=file;size=1; {name}")).unwrap().name, &name);
            prop_assert_eq!(parse_time(&name), None);
        }
    }
}
