//! Reads a list of accounts as Excel and LibreOffice save it.

use csv::{ReaderBuilder, StringRecord, Trim};
use filegrid_common::text_file;
use serde::Serialize;

use crate::limits::IMPORT_ROWS_MAX_COUNT;

/// Names of the columns, in the order of [`Row::cells`].
const COLUMNS: [&str; 7] = [
    "username",
    "role",
    "email",
    "description",
    "chroot",
    "password",
    "rsaKey",
];
/// Lines in which the header is sought.
const TITLE_LINES_MAX_COUNT: usize = 100;
/// Record that is appended to the text. If it is missing afterwards, a quote was never closed.
const END: &str = "\0";

/// Fault at a line of the file.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct LineFault {
    pub(super) line: usize,
    pub(super) detail: String,
}

/// Account in the file. An empty cell is `None`.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Row {
    /// Line at which the row begins, from 1.
    pub(super) line: usize,
    pub(super) username: Option<String>,
    pub(super) role: Option<String>,
    pub(super) email: Option<String>,
    pub(super) description: Option<String>,
    pub(super) chroot: Option<String>,
    pub(super) password: Option<String>,
    pub(super) rsa_key: Option<String>,
}

/// Rows of a file, and the faults of the others.
#[derive(Default)]
pub(super) struct Sheet {
    pub(super) rows: Vec<Row>,
    pub(super) faults: Vec<LineFault>,
}

impl Row {
    fn cells(&mut self) -> [&mut Option<String>; COLUMNS.len()] {
        [
            &mut self.username,
            &mut self.role,
            &mut self.email,
            &mut self.description,
            &mut self.chroot,
            &mut self.password,
            &mut self.rsa_key,
        ]
    }
}

fn fault(line: usize, detail: impl Into<String>) -> LineFault {
    LineFault {
        line,
        detail: detail.into(),
    }
}

fn decode(bytes: &[u8]) -> Result<String, LineFault> {
    if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err(fault(
            1,
            "this is a workbook of Excel or LibreOffice; save its sheet as CSV",
        ));
    }
    let decoded = text_file::decode(bytes).or_else(|error| {
        if encoding_rs::Encoding::for_bom(bytes).is_some() {
            return Err(error);
        }
        // Excel saves plain CSV in the code page of Windows.
        text_file::decode(
            encoding_rs::WINDOWS_1252
                .decode_without_bom_handling(bytes)
                .0
                .as_bytes(),
        )
    });
    decoded.map_err(|error| fault(1, format!("cannot read the file: {error}")))
}

/// Returns the records of a text that are not empty, each with its line.
fn records(text: &str, separator: u8) -> impl Iterator<Item = (usize, StringRecord)> {
    let mut builder = ReaderBuilder::new();
    builder
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
        .trim(Trim::All);
    // Valid text with records of any length causes no error.
    let records = builder.from_reader(text.as_bytes()).into_records().flatten();
    records
        .filter(|record| record.iter().any(|cell| !cell.is_empty()))
        .filter_map(|record| {
            // The position of a record is that of the empty lines before it.
            let position = record.position()?;
            let rest = text.as_bytes().get(usize::try_from(position.byte()).ok()?..)?;
            let skipped = rest.iter().take_while(|byte| **byte == b'\n').count();
            Some((usize::try_from(position.line()).ok()? + skipped, record))
        })
}

/// Returns the index in [`COLUMNS`] of a heading such as `E-Mail` or `User name`.
fn column_of(heading: &str) -> Option<usize> {
    let letters: String = heading
        .chars()
        .filter(|letter| letter.is_alphanumeric())
        .collect();
    COLUMNS
        .iter()
        .position(|name| name.eq_ignore_ascii_case(&letters))
}

fn is_header(record: &StringRecord) -> bool {
    record.iter().any(|heading| column_of(heading) == Some(0))
}

/// Returns the separator with which the text has a header.
fn find_separator(text: &str) -> Result<u8, LineFault> {
    let width = |separator: u8| {
        let mut first = records(text, separator).take(TITLE_LINES_MAX_COUNT);
        let (_, header) = first.find(|(_, record)| is_header(record))?;
        Some((header.len(), separator))
    };
    // With only one column, the last of equals wins.
    let best = b"\t;,"
        .iter()
        .copied()
        .filter_map(width)
        .max_by_key(|(width, _)| *width);
    best.map(|(_, separator)| separator).ok_or_else(|| {
        let detail = "no line has the heading username; add a header, and separate the columns by commas, \
                      semicolons or tabs";
        fault(1, detail)
    })
}

/// Returns the index in [`COLUMNS`] for each cell of the header; `None` for an empty cell.
fn parse_header(line: usize, header: &StringRecord) -> Result<Vec<Option<usize>>, LineFault> {
    let mut columns = Vec::new();
    for (index, heading) in header.iter().enumerate() {
        let column = column_of(heading);
        // A misspelt heading would silently drop its passwords or roots.
        if column.is_none() && !heading.is_empty() {
            let heading: String = heading.chars().take(40).collect();
            let detail = format!(
                "the column {heading:?} is unknown; remove it, or name it {}",
                COLUMNS.join(", ")
            );
            return Err(fault(line, detail));
        }
        if column.is_some() && columns.contains(&column) {
            return Err(fault(
                line,
                format!("column {} repeats an earlier heading", index + 1),
            ));
        }
        columns.push(column);
    }
    Ok(columns)
}

fn parse_row(line: usize, columns: &[Option<usize>], record: &StringRecord) -> Result<Row, LineFault> {
    let mut row = Row {
        line,
        ..Row::default()
    };
    for (index, text) in record.iter().enumerate().filter(|(_, text)| !text.is_empty()) {
        let column = columns.get(index).copied().flatten();
        let Some(cell) = column.and_then(|column| row.cells().into_iter().nth(column)) else {
            let detail = format!(
                "column {} has no heading; put quotes around a cell with a separator",
                index + 1
            );
            return Err(fault(line, detail));
        };
        *cell = Some(text.to_owned());
    }
    // Names that were copied from a web page may end with an invisible space.
    row.username = (row.username).map(|name| name.trim_matches(['\u{200b}', '\u{feff}']).to_owned());
    row.description = row.description.as_deref().map(text_file::one_line);
    Ok(row)
}

/// Parses a file.
///
/// # Errors
///
/// A fault that hides all rows.
pub(super) fn parse(bytes: &[u8]) -> Result<Sheet, LineFault> {
    let text = format!("{}\n{END}", decode(bytes)?);
    let mut records = records(&text, find_separator(&text)?).skip_while(|(_, record)| !is_header(record));
    let (mut last_line, header) = records.next().unwrap_or_default();
    let columns = parse_header(last_line, &header)?;
    let mut sheet = Sheet::default();
    for (line, record) in records {
        last_line = line;
        if record.as_slice() == END {
            return Ok(sheet);
        }
        if sheet.rows.len() + sheet.faults.len() == IMPORT_ROWS_MAX_COUNT {
            return Err(fault(
                line,
                format!("the file has more than {IMPORT_ROWS_MAX_COUNT} rows; split it"),
            ));
        }
        match parse_row(line, &columns, &record) {
            Ok(row) => sheet.rows.push(row),
            Err(fault) => sheet.faults.push(fault),
        }
    }
    Err(fault(last_line, "a quote in this row is never closed"))
}
