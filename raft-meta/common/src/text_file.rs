//! Reads text files as editors and shells save them. Every file of an operator passes through here.
//!
//! UTF-8 and UTF-16 are accepted, with or without a byte order mark. Lines of the result end with `\n`.

use std::fs::File;
use std::io::{self, BufRead, ErrorKind, Read};
use std::path::Path;

use crate::limits::{IMPORT_FILE_MAX_BYTES, TEXT_FILE_MAX_BYTES};

/// Byte order mark.
pub(crate) const MARK: char = '\u{feff}';
/// Bytes at the start of a file from which UTF-16 without a mark is recognised.
const SAMPLE_BYTES: usize = 512;

/// Reads a configuration, a token or a key.
///
/// # Errors
///
/// Errors of the file system, or one that names the first line that is not text. It never quotes the content.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&read_bytes(path)?)
}

/// Reads a file of another server, in any encoding. Bytes that are not UTF-8 become U+FFFD.
///
/// # Errors
///
/// Errors of the file system, or one that names the first binary line.
pub fn read_lossy(path: &Path) -> io::Result<String> {
    refuse_binary(decode_lossy(&read_at_most(
        File::open(path)?,
        IMPORT_FILE_MAX_BYTES,
    )?))
}

/// Reads the first line of a stream, without its line break.
///
/// # Errors
///
/// As [`read`].
pub fn read_line(stream: impl BufRead) -> io::Result<String> {
    let mut stream = stream.take(TEXT_FILE_MAX_BYTES);
    let mut bytes = Vec::new();
    stream.read_until(b'\n', &mut bytes)?;
    // In UTF-16 this byte is only half of a character.
    if utf16_order(&bytes).is_some() {
        stream.read_to_end(&mut bytes)?;
    }
    Ok(decode(&bytes)?.lines().next().unwrap_or_default().to_owned())
}

/// Reads a file that may be text or binary.
pub(crate) fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    read_at_most(File::open(path)?, TEXT_FILE_MAX_BYTES)
}

fn read_at_most(file: File, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    // Pipes and devices have no size.
    if file.metadata()?.len() <= max_bytes
        && file.take(max_bytes + 1).read_to_end(&mut bytes)? as u64 <= max_bytes
    {
        return Ok(bytes);
    }
    let cause = format!("it has more than {} MiB; check the path", max_bytes >> 20);
    Err(io::Error::new(ErrorKind::FileTooLarge, cause))
}

/// Decodes the bytes of a text file.
///
/// # Errors
///
/// As [`read`].
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let text = refuse_binary(decode_lossy(bytes))?;
    match text.find(char::REPLACEMENT_CHARACTER) {
        Some(at) if std::str::from_utf8(bytes).is_err() => Err(not_text(
            &text,
            at,
            "is not UTF-8; save the file as UTF-8, or convert it with iconv -f latin1 -t utf8",
        )),
        _ => Ok(text),
    }
}

/// Returns a description from another program on one line.
///
/// A space replaces each run of control characters.
#[must_use]
pub fn one_line(text: &str) -> String {
    let parts = text.split(char::is_control).filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join(" ")
}

/// Decodes text, and replaces what is invalid by U+FFFD.
pub(crate) fn decode_lossy(bytes: &[u8]) -> String {
    let text = match utf16_order(bytes) {
        Some(unit) => {
            let (pairs, rest) = bytes.as_chunks();
            let half = rest.first().map(|_| 0xfffd);
            let units: Vec<u16> = pairs.iter().copied().map(unit).chain(half).collect();
            String::from_utf16_lossy(&units).into()
        }
        None => String::from_utf8_lossy(bytes),
    };
    // DOS tools end a file with Ctrl-Z.
    let text = text.trim_end_matches('\x1a');
    let line_break = if text.contains('\n') { '\n' } else { '\r' };
    // Files that `cat` has joined have marks in the middle.
    let lines = text.split(line_break);
    let lines = lines.map(|line| line.trim_start_matches(MARK).trim_end_matches('\r'));
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns the function that reads a code unit, if the bytes are UTF-16.
fn utf16_order(bytes: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    let (pairs, _) = bytes.get(..SAMPLE_BYTES).unwrap_or(bytes).as_chunks();
    let orders: [fn([u8; 2]) -> u16; 2] = [u16::from_le_bytes, u16::from_be_bytes];
    orders.into_iter().find(|unit| {
        let ascii = pairs.iter().filter(|pair| (1..0x80).contains(&unit(**pair)));
        pairs.first().is_some_and(|first| unit(*first) == 0xfeff) || ascii.count() * 2 > pairs.len()
    })
}

fn refuse_binary(text: String) -> io::Result<String> {
    match text.find('\0') {
        Some(at) => Err(not_text(&text, at, "is binary; expected text in UTF-8 or UTF-16")),
        None => Ok(text),
    }
}

fn not_text(text: &str, at: usize, cause: &str) -> io::Error {
    io::Error::new(
        ErrorKind::InvalidData,
        format!("line {} {cause}", line_at(text, at)),
    )
}

/// Returns the number of the line that has the byte `at`, from 1.
pub(crate) fn line_at(text: &str, at: usize) -> usize {
    text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the forms in which a text is saved.
    fn forms(text: &str) -> Vec<Vec<u8>> {
        let windows = text.replace('\n', "\r\n");
        let mut forms = vec![text.replace('\n', "\r").into(), format!("{text}\x1a").into()];
        for text in [text.to_owned(), format!("{MARK}{windows}"), windows] {
            forms.push(text.encode_utf16().flat_map(u16::to_le_bytes).collect());
            forms.push(text.encode_utf16().flat_map(u16::to_be_bytes).collect());
            forms.push(text.into());
        }
        forms
    }

    #[test]
    fn all_forms_give_the_same_text() {
        let text = "name = \"Zoë 上\"\n\nport = 21\n";
        for bytes in forms(text) {
            assert_eq!(decode(&bytes).unwrap(), text, "{bytes:?}");
            assert_eq!(read_line(&bytes[..]).unwrap(), "name = \"Zoë 上\"");
        }
        assert_eq!(decode("\u{feff}a\n\u{feff}b".as_bytes()).unwrap(), "a\nb");
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn other_encodings_are_named_with_their_line() {
        for (bytes, cause) in [
            (&b"a\r\nb\r\ncaf\xe9\r\n"[..], "line 3 is not UTF-8"),
            (b"first line\n\0\0\0\0a\x15\x06\0", "line 2 is binary"),
            (b"\xff\xfea\0\n\0b", "line 2 is not UTF-8"),
        ] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.starts_with(cause), "{error}");
        }
    }

    #[test]
    fn an_endless_file_is_refused() {
        let error = read(Path::new("/dev/zero")).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::FileTooLarge);
    }
}
