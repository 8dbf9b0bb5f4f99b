//! PEM blocks (RFC 7468), also if they are indented, joined without a line break, or on one line.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::text_file::line_at;

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
/// Bytes that fill a line of 64 characters.
const LINE_BYTES: usize = 48;

/// Block of a PEM file.
pub(super) struct PemBlock {
    /// Words after `BEGIN`.
    pub(super) label: String,
    /// Lines such as `Proc-Type: 4,ENCRYPTED` (RFC 1421).
    headers: Vec<String>,
    /// Content, or its fault. A fault matters only to those who need the block.
    pub(super) der: Result<Vec<u8>, String>,
}

impl PemBlock {
    pub(super) fn new(label: &str, der: &[u8]) -> Self {
        Self {
            label: label.to_owned(),
            headers: Vec::new(),
            der: Ok(der.to_vec()),
        }
    }

    /// Finds the blocks of a text, except those in comments.
    pub(super) fn all(text: &str) -> Vec<Self> {
        let mut blocks = Vec::new();
        let mut parts = text.split(BEGIN);
        let mut before = parts.next().unwrap_or_default();
        let mut line = 1;
        for part in parts {
            line += line_at(before, before.len()) - 1;
            let start = before.rsplit('\n').next().unwrap_or_default().trim_start();
            if !["#", ";", "//"].iter().any(|sign| start.starts_with(sign)) {
                blocks.extend(Self::parse(part, line));
            }
            before = part;
        }
        blocks
    }

    /// Parses the text between one `BEGIN` and the next.
    fn parse(text: &str, line: usize) -> Option<Self> {
        let (label, rest) = text.split_once(DASHES)?;
        // Errors quote the label, so it must not be part of a key.
        if !label
            .bytes()
            .all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b' ' | b'#'))
        {
            return None;
        }
        let fault = |cause: &str| format!("the {label} in line {line} {cause}; copy it again");
        let body = rest.split_once("-----END ").map(|(body, _)| body);
        // Text that was copied from JSON has escaped line breaks.
        let lines = body.unwrap_or_default().replace("\\r", "").replace("\\n", "\n");
        let (headers, digits): (Vec<_>, Vec<_>) = lines.lines().partition(|line| line.contains(':'));
        let digits: String = digits.into_iter().flat_map(str::split_whitespace).collect();
        Some(Self {
            label: label.to_owned(),
            headers: headers.iter().map(|line| line.trim().to_owned()).collect(),
            der: match body {
                Some(_) => STANDARD.decode(digits).map_err(|_| fault("is not valid Base64")),
                None => Err(fault("has no END line")),
            },
        })
    }

    pub(super) fn is_private_key(&self) -> bool {
        self.label.ends_with("PRIVATE KEY")
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.label.starts_with("ENCRYPTED") || self.headers.iter().any(|line| line.ends_with("ENCRYPTED"))
    }

    /// Returns the block in the strict form that libraries expect.
    pub(super) fn to_pem(&self) -> Result<String, String> {
        let mut lines = vec![format!("{BEGIN}{}{DASHES}", self.label)];
        lines.extend(self.headers.iter().cloned());
        if !self.headers.is_empty() {
            lines.push(String::new());
        }
        lines.extend(
            self.der
                .clone()?
                .chunks(LINE_BYTES)
                .map(|part| STANDARD.encode(part)),
        );
        lines.push(format!("-----END {}{DASHES}\n", self.label));
        Ok(lines.join("\n"))
    }
}
