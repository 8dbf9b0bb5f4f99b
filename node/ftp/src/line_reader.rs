//! Parser for lines of the control connection: limits their length, removes Telnet commands (RFC 854).

use crate::limits::{FTP_LINE_DROPPED_MAX_BYTES, FTP_LINE_MAX_BYTES};

const IAC: u8 = 255;
const WILL: u8 = 251;
const DONT: u8 = 254;

/// State of the Telnet parser.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Telnet {
    #[default]
    Text,
    /// After an IAC.
    Command,
    /// After an IAC and a command that has an option.
    Option,
}

/// Parser that collects the bytes of a line.
#[derive(Debug, Default)]
pub struct LineParser {
    line: Vec<u8>,
    telnet: Telnet,
    /// Number of bytes that were dropped because the line is too long.
    dropped: usize,
}

/// Line, or the reason why there is none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LineEvent {
    /// Complete line without its line ending.
    Line(Vec<u8>),
    /// Line that was too long and was skipped.
    TooLong,
    /// Line that exceeds the limit for skipping, too: the connection should be closed.
    Endless,
}

impl LineParser {
    /// Parses bytes up to the end of a line. Returns their number and, if the line has ended, the event.
    ///
    /// A line ends with CR LF or LF. CR NUL stands for a bare CR (RFC 854), which is kept.
    pub fn take(&mut self, bytes: &[u8]) -> (usize, Option<LineEvent>) {
        for (at, byte) in bytes.iter().enumerate() {
            if let Some(text) = self.telnet(*byte) {
                match text {
                    b'\n' => return (at + 1, Some(self.end())),
                    0 if self.line.last() == Some(&b'\r') => {}
                    _ if self.line.len() < FTP_LINE_MAX_BYTES => self.line.push(text),
                    _ => self.dropped += 1,
                }
                if self.dropped > FTP_LINE_DROPPED_MAX_BYTES {
                    return (at + 1, Some(LineEvent::Endless));
                }
            }
        }
        (bytes.len(), None)
    }

    /// Returns the byte as text; `None` if it belongs to a Telnet command.
    fn telnet(&mut self, byte: u8) -> Option<u8> {
        match (self.telnet, byte) {
            (Telnet::Text, IAC) => {
                self.telnet = Telnet::Command;
                None
            }
            (Telnet::Text, _) => Some(byte),
            (Telnet::Command, IAC) => {
                self.telnet = Telnet::Text;
                Some(IAC)
            }
            (Telnet::Command, WILL..=DONT) => {
                self.telnet = Telnet::Option;
                None
            }
            (Telnet::Command | Telnet::Option, _) => {
                self.telnet = Telnet::Text;
                None
            }
        }
    }

    fn end(&mut self) -> LineEvent {
        let mut line = std::mem::take(&mut self.line);
        if std::mem::take(&mut self.dropped) > 0 {
            return LineEvent::TooLong;
        }
        if line.last() == Some(&b'\r') {
            line.pop();
        }
        LineEvent::Line(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn all(bytes: &[u8]) -> Vec<LineEvent> {
        let mut lines = LineParser::default();
        let mut rest = bytes;
        let mut events = Vec::new();
        while !rest.is_empty() {
            let (n, event) = lines.take(rest);
            rest = &rest[n..];
            events.extend(event);
        }
        events
    }

    fn line(text: &[u8]) -> LineEvent {
        LineEvent::Line(text.to_vec())
    }

    #[test]
    fn lines_end_and_telnet_goes() {
        assert_eq!(all(b"USER a\r\nPASS b\nNO"), [line(b"USER a"), line(b"PASS b")]);
        assert_eq!(all(b"\xff\xf4\xff\xf2ABOR\r\n"), [line(b"ABOR")]);
        assert_eq!(all(b"A\xff\xfb\x01B\xff\xffC\r\n"), [line(b"AB\xffC")]);
        assert_eq!(all(b"a\r\0b\r\n"), [line(b"a\rb")]);
    }

    #[test]
    fn long_lines_are_passed_over_and_endless_ones_told() {
        let mut long = vec![b'x'; FTP_LINE_MAX_BYTES];
        long.extend_from_slice(b"\nNOOP\r\n");
        assert_eq!(all(&long).len(), 2);
        long.insert(0, b'x');
        assert_eq!(all(&long), [LineEvent::TooLong, line(b"NOOP")]);
        let endless = vec![b'x'; FTP_LINE_MAX_BYTES + FTP_LINE_DROPPED_MAX_BYTES + 1];
        assert_eq!(all(&endless), [LineEvent::Endless]);
    }

    proptest! {
        #[test]
        fn pieces_make_the_same_lines(bytes in proptest::collection::vec(any::<u8>(), 0..200), cut in 0_usize..200) {
            let whole = all(&bytes);
            let (front, back) = bytes.split_at(cut.min(bytes.len()));
            let mut lines = LineParser::default();
            let mut events = Vec::new();
            for mut piece in [front, back] {
                while !piece.is_empty() {
                    let (n, event) = lines.take(piece);
                    piece = &piece[n..];
                    events.extend(event);
                }
            }
            prop_assert_eq!(whole, events);
        }
    }
}
