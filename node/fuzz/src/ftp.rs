use std::net::SocketAddr;

use filegrid_common::calendar;
use filegrid_files::{CurrentDir, Pattern};
use filegrid_ftp::command::FtpCommand;
use filegrid_ftp::data_address::{parse_eprt, parse_port, six_numbers};
use filegrid_ftp::limits::FTP_LINE_MAX_BYTES;
use filegrid_ftp::line_reader::{LineEvent, LineParser};
use filegrid_ftp::session_state::{CommandOutcome, Policy, SessionState, TlsPolicy};

use super::{STRIDES, first_line};

/// Input: bytes of an FTP control connection.
///
/// - Lines must equal those of a simple parser for any fragment size.
/// - Commands run in a session that requires TLS, which must do nothing without it.
/// - The first line is parsed as an argument of PORT, EPRT and MFMT, which must survive formatting.
pub fn ftp(data: &[u8]) {
    let events = lines(data, usize::MAX);
    for stride in STRIDES {
        assert_eq!(lines(data, stride), events);
    }
    if !data.contains(&0xff) && !data.contains(&0) {
        plainly(data, &events);
    }
    session(&events);
    if let Ok(argument) = std::str::from_utf8(first_line(data).0) {
        arguments(argument);
    }
}

fn lines(data: &[u8], stride: usize) -> Vec<LineEvent> {
    let mut lines = LineParser::default();
    let mut events = Vec::new();
    for mut piece in data.chunks(stride.min(data.len().max(1))) {
        while !piece.is_empty() {
            let (taken, event) = lines.take(piece);
            assert!(taken > 0 && taken <= piece.len());
            piece = &piece[taken..];
            events.extend(event);
        }
    }
    events
}

/// Compares lines without telnet commands and NUL with the text between line feeds, less a final CR.
fn plainly(data: &[u8], events: &[LineEvent]) {
    let ended = data.split_inclusive(|byte| *byte == b'\n');
    let ended = ended.filter_map(|line| line.strip_suffix(b"\n"));
    for (line, event) in ended.zip(events) {
        match event {
            LineEvent::Line(got) => assert_eq!(got, line.strip_suffix(b"\r").unwrap_or(line)),
            LineEvent::TooLong => assert!(line.len() > FTP_LINE_MAX_BYTES),
            LineEvent::Endless => return,
        }
    }
}

fn session(events: &[LineEvent]) {
    let policy = Policy {
        tls: TlsPolicy::Required,
        active: true,
    };
    let mut state = SessionState::new(policy, false);
    for event in events {
        let LineEvent::Line(line) = event else { continue };
        let command = match FtpCommand::parse(line) {
            Ok(command) => command,
            Err(reply) => {
                assert!((500..=522).contains(&reply.code()));
                continue;
            }
        };
        let (inside, protected) = (state.is_logged_in(), state.is_protected());
        let CommandOutcome::Execute(command, context) = state.handle_command(command) else {
            continue;
        };
        match command {
            FtpCommand::Auth(mechanism) => state.set_secure(&mechanism),
            FtpCommand::Pass(_) => {
                assert!(state.is_secure(), "a password is accepted without TLS");
                state.set_logged_in(line.len() % 2 == 0);
            }
            FtpCommand::Quit => {}
            FtpCommand::Rnfr(path) => {
                if let Ok(path) = state.current.resolve(&path) {
                    state.set_rename_source(path);
                }
            }
            FtpCommand::Rnto(_) => assert!(inside && context.renamed.is_some()),
            FtpCommand::Retr(_) | FtpCommand::List(_) | FtpCommand::Nlst(_) | FtpCommand::Mlsd(_) => {
                assert!(inside && protected);
            }
            FtpCommand::Stor(_) | FtpCommand::Stou(_) | FtpCommand::Appe(_) => {
                assert!(inside && protected && state.is_writable());
                assert!(context.offset == 0 || matches!(command, FtpCommand::Stor(_)));
            }
            _ => assert!(inside),
        }
    }
}

fn arguments(text: &str) {
    if let Some(address) = parse_port(text) {
        let again = six_numbers(*address.ip(), address.port());
        assert_eq!(parse_port(&again), Some(address));
    }
    if let Ok(address) = parse_eprt(text) {
        let (family, ip) = match address {
            SocketAddr::V4(address) => (1, address.ip().to_string()),
            SocketAddr::V6(address) => (2, address.ip().to_string()),
        };
        assert_eq!(
            parse_eprt(&format!("|{family}|{ip}|{}|", address.port())),
            Ok(address)
        );
    }
    if let Some(at) = calendar::parse(text) {
        assert_eq!(calendar::parse(&calendar::format(at)), Some(at));
    }
    let mut current = CurrentDir::default();
    if let Ok(path) = current.resolve(text) {
        assert!(path.names().all(|name| !matches!(name, "" | "." | "..")));
        current.enter(path.clone());
        assert_eq!(current.resolve(".").unwrap(), path);
    }
    // With a star behind it, a pattern must also match longer names.
    let (pattern, longer) = (Pattern::parse(text), Pattern::parse(&format!("{text}*")));
    if let (Some(pattern), Some(longer)) = (pattern, longer)
        && pattern.matches("a.txt")
    {
        assert!(longer.matches("a.txt") && longer.matches("a.txt.gz"));
    }
}
