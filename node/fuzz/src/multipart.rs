use filegrid_http::limits::{BOUNDARY_MAX_BYTES, PART_HEAD_MAX_BYTES, PART_PADDING_MAX_BYTES};
use filegrid_http::multipart::{MultipartError, MultipartParser, ParserEvent, PartHead, boundary_of};

use super::{STRIDES, arrivals, find, first_line};

/// Parsed parts of a body, and its end.
#[derive(Debug, PartialEq)]
struct Outcome {
    parts: Vec<(PartHead, Vec<u8>)>,
    end: Result<(), MultipartError>,
}

/// Input: a line with a `Content-Type`, then a body.
///
/// For any fragment size the parser must return the same as a simple search over the whole, and it must
/// return the parts that a client has joined.
pub fn multipart(data: &[u8]) {
    let (line, body) = first_line(data);
    let line = std::str::from_utf8(line).unwrap_or_default();
    let boundary = match boundary_of(line) {
        Ok(Some(boundary)) => boundary,
        _ => "b".to_owned(),
    };
    assert!((1..=BOUNDARY_MAX_BYTES).contains(&boundary.len()));
    assert!(!boundary.contains(['\r', '\n', '"', '\\']));
    let expected = model(&boundary, body);
    for stride in STRIDES {
        assert_eq!(
            split(&boundary, body, stride),
            expected,
            "{stride} bytes at a time"
        );
    }
    joined(&boundary, line, body);
}

/// Parses a body that arrives in fragments, as `api::multipart_upload` does.
fn split(boundary: &str, body: &[u8], stride: usize) -> Outcome {
    let mut splitter = MultipartParser::new(boundary);
    let mut parts: Vec<(PartHead, Vec<u8>)> = Vec::new();
    let (mut at, mut open) = (0, false);
    for end in arrivals(body.len(), stride) {
        while at < end {
            let input = &body[at..end];
            let step = match splitter.step(input) {
                Ok(step) => step,
                Err(error) => {
                    return Outcome {
                        parts,
                        end: Err(error),
                    };
                }
            };
            let consumed = match step {
                ParserEvent::NeedMore => {
                    assert!(
                        !open || input.len() < "\r\n--".len() + boundary.len(),
                        "the parser holds back more payload than a delimiter"
                    );
                    break;
                }
                ParserEvent::PartStart { consumed, head } => {
                    assert!(!open, "a part starts within another");
                    open = true;
                    parts.push((head, Vec::new()));
                    consumed
                }
                ParserEvent::Data { consumed } => {
                    assert!(open, "payload is outside of a part");
                    parts.last_mut().unwrap().1.extend_from_slice(&input[..consumed]);
                    consumed
                }
                ParserEvent::PartEnd { consumed } => {
                    assert!(open, "a part ends without a start");
                    open = false;
                    consumed
                }
                ParserEvent::Skip { consumed } | ParserEvent::End { consumed } => consumed,
            };
            assert!((1..=input.len()).contains(&consumed));
            at += consumed;
        }
    }
    Outcome {
        parts,
        end: splitter.finish(),
    }
}

/// Parses the whole body by RFC 2046 §5.1.1.
fn model(boundary: &str, body: &[u8]) -> Outcome {
    let mut parts = Vec::new();
    let end = read(boundary, body, &mut parts);
    Outcome { parts, end }
}

fn read(boundary: &str, body: &[u8], parts: &mut Vec<(PartHead, Vec<u8>)>) -> Result<(), MultipartError> {
    let delimiter = format!("\r\n--{boundary}").into_bytes();
    // At the very start of the body the boundary needs no line break before it.
    let text = [b"\r\n", body].concat();
    let first = find(&text, &delimiter).ok_or(MultipartError::CutOff)?;
    let mut rest = &text[first + delimiter.len()..];
    loop {
        if rest.starts_with(b"--") {
            return Ok(());
        }
        let padding = rest.iter().take_while(|byte| b" \t".contains(byte)).count();
        let line_end = &rest[padding..];
        match line_end {
            _ if padding > PART_PADDING_MAX_BYTES => return Err(MultipartError::Head),
            b"" | b"\r" => return Err(MultipartError::CutOff),
            b"-" if padding == 0 => return Err(MultipartError::CutOff),
            [b'\r', b'\n', head @ ..] => rest = head,
            _ => return Err(MultipartError::Head),
        }
        if rest.starts_with(b"\r\n") {
            return Err(MultipartError::Unnamed);
        }
        let window = &rest[..rest.len().min(PART_HEAD_MAX_BYTES)];
        let Some(end) = find(window, b"\r\n\r\n") else {
            return Err(if window.len() == PART_HEAD_MAX_BYTES {
                MultipartError::HeadTooLong
            } else {
                MultipartError::CutOff
            });
        };
        parts.push((head(&rest[..end + 4])?, Vec::new()));
        rest = &rest[end + 4..];
        let payload = &mut parts.last_mut().unwrap().1;
        if let Some(end) = find(rest, &delimiter) {
            payload.extend_from_slice(&rest[..end]);
            rest = &rest[end + delimiter.len()..];
        } else {
            let held = (0..delimiter.len())
                .rev()
                .find(|held| rest.ends_with(&delimiter[..*held]));
            payload.extend_from_slice(&rest[..rest.len() - held.unwrap_or(0)]);
            return Err(MultipartError::CutOff);
        }
    }
}

/// Parses the head of a part on its own.
fn head(head: &[u8]) -> Result<PartHead, MultipartError> {
    let mut splitter = MultipartParser::new("x");
    assert_eq!(splitter.step(b"--x"), Ok(ParserEvent::Skip { consumed: 3 }));
    assert_eq!(splitter.step(b"\r\n"), Ok(ParserEvent::Skip { consumed: 2 }));
    match splitter.step(head)? {
        ParserEvent::PartStart { consumed, head: said } => {
            assert_eq!(consumed, head.len());
            let name = said.filename.as_deref().unwrap_or_default();
            assert!(!name.contains('\\'), "the name is a Windows path: {name:?}");
            Ok(said)
        }
        step => panic!("the parser did not find the head: {step:?}"),
    }
}

/// Checks that a file of any name and content arrives unchanged.
fn joined(boundary: &str, name: &str, payload: &[u8]) {
    if name.len() > 1000
        || find(
            &[b"\r\n", payload].concat(),
            format!("\r\n--{boundary}").as_bytes(),
        )
        .is_some()
    {
        return;
    }
    let escaped: String = name.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let front = format!(
        "--{boundary}\r\nContent-Disposition: form-data; name=\"f\"; filename*=UTF-8''{escaped}\r\n\r\n"
    );
    let back = format!("\r\n--{boundary}--\r\n");
    let body = [front.as_bytes(), payload, back.as_bytes()].concat();
    // Folders that a browser sends stay. Of a Windows path only the last component stays.
    let is_windows =
        name.contains('\\') || (name.get(1..3) == Some(":/") && name.starts_with(char::is_alphabetic));
    let last = name.rsplit(['/', '\\']).next().unwrap_or_default();
    let head = PartHead {
        field: "f".to_owned(),
        filename: Some(if is_windows {
            last.to_owned()
        } else {
            name.to_owned()
        }),
    };
    let expected = Outcome {
        parts: vec![(head, payload.to_vec())],
        end: Ok(()),
    };
    for stride in STRIDES {
        assert_eq!(
            split(boundary, &body, stride),
            expected,
            "{stride} bytes at a time"
        );
    }
}
