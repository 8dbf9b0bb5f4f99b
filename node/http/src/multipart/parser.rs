//! State machine of the multipart parser.

use memchr::arch::all::packedpair::HeuristicFrequencyRank;
use memchr::memmem::{Finder, FinderBuilder};

use super::MultipartError;
use super::part_headers::{self, PartHead};
use crate::limits::{FORM_AROUND_MAX_BYTES, PART_HEAD_MAX_BYTES, PART_PADDING_MAX_BYTES};

/// Meaning of the bytes at the start of the input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ParserEvent {
    /// Undecided: call again with more bytes.
    NeedMore,
    /// Bytes to ignore.
    Skip {
        /// Number of bytes.
        consumed: usize,
    },
    /// Start of a part.
    PartStart {
        /// Length of its head.
        consumed: usize,
        /// The parsed head.
        head: PartHead,
    },
    /// Payload.
    Data {
        /// Number of bytes, at least one.
        consumed: usize,
    },
    /// End of a part.
    PartEnd {
        /// Length of the delimiter.
        consumed: usize,
    },
    /// Epilogue: the last part has ended.
    End {
        /// Length of the input.
        consumed: usize,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    /// Before the first boundary. `line_start` is true if the input begins a line.
    Preamble {
        line_start: bool,
    },
    /// Behind a boundary, on the same line.
    AfterBoundary,
    Head,
    Payload,
    Epilogue,
}

/// Ranks bytes by their frequency in payloads, for the search of the delimiter.
///
/// The search stops at each pair of the delimiter's two rarest bytes. The default ranking chooses CR and LF,
/// and so stops at every line of a text.
struct Rarity;

impl HeuristicFrequencyRank for Rarity {
    fn rank(&self, byte: u8) -> u8 {
        match byte {
            b'\r' | b'\n' | b'-' => 255,
            b'a'..=b'z' => 200,
            b'0'..=b'9' => 150,
            _ => 100,
        }
    }
}

/// Parser of one body.
pub struct MultipartParser {
    place: Place,
    /// Length of the preamble and the epilogue so far.
    around: usize,
    /// Search for the delimiter: CR LF `--` boundary.
    delimiter: Finder<'static>,
}

impl MultipartParser {
    /// Creates a parser for a boundary that [`super::boundary_of`] has accepted.
    #[must_use]
    pub fn new(boundary: &str) -> Self {
        let delimiter = format!("\r\n--{boundary}").into_bytes();
        Self {
            place: Place::Preamble { line_start: true },
            around: 0,
            delimiter: FinderBuilder::new().build_forward_with_ranker_owned(Rarity, delimiter),
        }
    }

    /// Parses the start of `input`, which begins behind the bytes consumed so far.
    ///
    /// # Errors
    ///
    /// The body is malformed. The parser must not be used again.
    pub fn step(&mut self, input: &[u8]) -> Result<ParserEvent, MultipartError> {
        match self.place {
            Place::Preamble { line_start } => {
                let step = self.preamble(input, line_start);
                self.outside(step)
            }
            Place::AfterBoundary => self.after_boundary(input),
            Place::Head => self.head(input),
            Place::Payload => Ok(self.payload(input)),
            Place::Epilogue => self.outside(ParserEvent::End {
                consumed: input.len(),
            }),
        }
    }

    /// Checks that the body is complete.
    ///
    /// # Errors
    ///
    /// [`MultipartError::CutOff`] before the final boundary.
    pub fn finish(&self) -> Result<(), MultipartError> {
        if self.place == Place::Epilogue {
            Ok(())
        } else {
            Err(MultipartError::CutOff)
        }
    }

    /// Counts bytes of the preamble and the epilogue against their limit.
    fn outside(&mut self, step: ParserEvent) -> Result<ParserEvent, MultipartError> {
        if let ParserEvent::Skip { consumed } | ParserEvent::End { consumed } = step {
            self.around = self.around.saturating_add(consumed);
        }
        if self.around > FORM_AROUND_MAX_BYTES {
            return Err(MultipartError::Around);
        }
        Ok(step)
    }

    fn preamble(&mut self, input: &[u8], line_start: bool) -> ParserEvent {
        let delimiter = self.delimiter.needle();
        // At the very start of the body the boundary needs no line break before it.
        let dashes = delimiter.get(2..).unwrap_or_default();
        if line_start {
            if input.starts_with(dashes) {
                self.place = Place::AfterBoundary;
                return ParserEvent::Skip {
                    consumed: dashes.len(),
                };
            }
            if dashes.starts_with(input) {
                return ParserEvent::NeedMore;
            }
        }
        self.place = Place::Preamble { line_start: false };
        match self.delimiter.find(input) {
            Some(at) => {
                self.place = Place::AfterBoundary;
                ParserEvent::Skip {
                    consumed: at + delimiter.len(),
                }
            }
            None => match input.len() - overlap(input, delimiter) {
                0 => ParserEvent::NeedMore,
                consumed => ParserEvent::Skip { consumed },
            },
        }
    }

    fn after_boundary(&mut self, input: &[u8]) -> Result<ParserEvent, MultipartError> {
        if input.starts_with(b"--") {
            self.place = Place::Epilogue;
            return Ok(ParserEvent::Skip { consumed: 2 });
        }
        let padding = input
            .iter()
            .take_while(|byte| matches!(byte, b' ' | b'\t'))
            .count();
        if padding > PART_PADDING_MAX_BYTES {
            return Err(MultipartError::Head);
        }
        match input.get(padding..).unwrap_or_default() {
            [b'\r', b'\n', ..] => {
                self.place = Place::Head;
                Ok(ParserEvent::Skip {
                    consumed: padding + 2,
                })
            }
            [] | [b'\r'] => Ok(ParserEvent::NeedMore),
            [b'-'] if padding == 0 => Ok(ParserEvent::NeedMore),
            _ => Err(MultipartError::Head),
        }
    }

    fn head(&mut self, input: &[u8]) -> Result<ParserEvent, MultipartError> {
        if input.starts_with(b"\r\n") {
            return Err(MultipartError::Unnamed);
        }
        let window = input
            .get(..PART_HEAD_MAX_BYTES.min(input.len()))
            .unwrap_or_default();
        match memchr::memmem::find(window, b"\r\n\r\n") {
            Some(end) => {
                let head = part_headers::parse(window.get(..end).unwrap_or_default())?;
                self.place = Place::Payload;
                Ok(ParserEvent::PartStart {
                    consumed: end + 4,
                    head,
                })
            }
            None if input.len() >= PART_HEAD_MAX_BYTES => Err(MultipartError::HeadTooLong),
            None => Ok(ParserEvent::NeedMore),
        }
    }

    fn payload(&mut self, input: &[u8]) -> ParserEvent {
        let delimiter = self.delimiter.needle();
        match self.delimiter.find(input) {
            Some(0) => {
                self.place = Place::AfterBoundary;
                ParserEvent::PartEnd {
                    consumed: delimiter.len(),
                }
            }
            Some(consumed) => ParserEvent::Data { consumed },
            None => match input.len() - overlap(input, delimiter) {
                0 => ParserEvent::NeedMore,
                consumed => ParserEvent::Data { consumed },
            },
        }
    }
}

/// Returns the length of the longest suffix of `input` that is a prefix of the delimiter.
fn overlap(input: &[u8], delimiter: &[u8]) -> usize {
    let from = input.len().saturating_sub(delimiter.len().saturating_sub(1));
    let tail = input.get(from..).unwrap_or_default();
    memchr::memchr_iter(b'\r', tail)
        .map(|at| tail.get(at..).unwrap_or_default())
        .find(|rest| delimiter.starts_with(rest))
        .map_or(0, <[u8]>::len)
}
