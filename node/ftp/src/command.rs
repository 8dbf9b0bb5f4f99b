//! Parses lines of the control connection into commands.

use std::borrow::Cow;
use std::net::SocketAddr;

use encoding_rs::WINDOWS_1252;
use filegrid_common::calendar;

use super::data_address::{EprtError, parse_digits, parse_eprt, parse_port};
use super::reply::FtpReply;

/// Argument of EPSV (RFC 2428 §3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Epsv {
    /// No argument: the address family of the control connection.
    Any,
    /// IPv4.
    V4,
    /// IPv6.
    V6,
    /// `ALL`: from now on only EPSV may set up data connections.
    All,
}

/// Checksum or digest that the store has for files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HashAlgorithm {
    /// CRC32 (IEEE).
    Crc32,
    /// SHA-256.
    Sha256,
}

impl HashAlgorithm {
    /// Returns the name that HASH and OPTS HASH use.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Crc32 => "CRC32",
            Self::Sha256 => "SHA-256",
        }
    }
}

/// Command with its argument. Paths are not resolved yet.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(
    missing_docs,
    reason = "named as the protocol names them: RFC 959, 2228, 2389, 2428, 3659, 4217, 7151"
)]
pub enum FtpCommand {
    User(String),
    Pass(String),
    Acct,
    Rein,
    Quit,
    Noop,
    Syst,
    Feat,
    Help,
    Stat(Option<String>),
    /// Name of the option in upper case, and its value.
    Opts(String, String),
    Type(String),
    Mode(String),
    Stru(String),
    /// Length of the next upload in bytes.
    Allo(Option<u64>),
    Pasv,
    Epsv(Epsv),
    /// PORT or EPRT.
    Active(SocketAddr),
    Retr(String),
    Stor(String),
    Stou(Option<String>),
    Appe(String),
    Rest(u64),
    Abor,
    List(Option<String>),
    Nlst(Option<String>),
    Mlsd(Option<String>),
    Mlst(Option<String>),
    Size(String),
    Mdtm(String),
    /// Time in Unix milliseconds, and the path.
    Mfmt(i64, String),
    Cwd(String),
    Cdup,
    Pwd,
    Mkd(String),
    Rmd(String),
    Dele(String),
    Rnfr(String),
    Rnto(String),
    Auth(String),
    Pbsz,
    Prot(String),
    Ccc,
    Hash(String),
    /// XCRC or XSHA256, whose reply is the hash alone.
    Bare(HashAlgorithm, String),
    Site(String),
    Clnt,
    Lang(String),
    Host,
    Avbl(Option<String>),
}

impl FtpCommand {
    /// Returns the verb of a command that uses a data connection.
    pub(super) fn transfer_verb(&self) -> Option<&'static str> {
        Some(match self {
            Self::Retr(_) => "RETR",
            Self::Stor(_) => "STOR",
            Self::Appe(_) => "APPE",
            Self::Stou(_) => "STOU",
            Self::List(_) => "LIST",
            Self::Nlst(_) => "NLST",
            Self::Mlsd(_) => "MLSD",
            _ => return None,
        })
    }

    /// Parses a line.
    ///
    /// # Errors
    ///
    /// The reply to an invalid line, 500 to 522. The session continues.
    pub fn parse(line: &[u8]) -> Result<Self, FtpReply> {
        // Old devices send names in Windows-1252. A name with wrong characters is better than a lost file.
        let line = std::str::from_utf8(line).map_or_else(
            |_| WINDOWS_1252.decode_without_bom_handling(line).0,
            Cow::Borrowed,
        );
        let line = line.as_ref();
        if line.contains(['\0', '\r']) {
            return Err(FtpReply::new(501, "A name may not contain CR or NUL"));
        }
        let (verb, argument) = match line.split_once(' ') {
            Some((verb, argument)) => (verb, Some(argument)),
            None => (line, None),
        };
        let argument = argument.filter(|argument| !argument.is_empty());
        let verb = verb.to_ascii_uppercase();
        let needed = || {
            argument
                .map(str::to_owned)
                .ok_or_else(|| FtpReply::new(501, format!("{verb} needs an argument")))
        };
        let maybe = || argument.map(str::to_owned);
        let word = || argument.unwrap_or("").trim().to_ascii_uppercase();
        Ok(match verb.as_str() {
            "USER" => Self::User(needed()?),
            // An empty password is valid syntax.
            "PASS" => Self::Pass(argument.unwrap_or("").to_owned()),
            "ACCT" => Self::Acct,
            "REIN" => Self::Rein,
            "QUIT" => Self::Quit,
            "NOOP" => Self::Noop,
            "SYST" => Self::Syst,
            "FEAT" => Self::Feat,
            "HELP" => Self::Help,
            "STAT" => Self::Stat(maybe()),
            "OPTS" => {
                let text = needed()?;
                let (name, rest) = text.split_once(' ').unwrap_or((text.as_str(), ""));
                Self::Opts(name.to_ascii_uppercase(), rest.to_owned())
            }
            "TYPE" => Self::Type(word()),
            "MODE" => Self::Mode(word()),
            "STRU" => Self::Stru(word()),
            // `R` and the length of a record may follow.
            "ALLO" => Self::Allo(argument.and_then(|text| text.trim().split(' ').next()?.parse().ok())),
            "PASV" => Self::Pasv,
            "EPSV" => Self::Epsv(epsv(&word())?),
            "PORT" => parse_port(&needed()?)
                .map(|address| Self::Active(address.into()))
                .ok_or_else(|| FtpReply::new(501, "PORT takes six numbers, like 10,0,0,1,4,1"))?,
            "EPRT" => Self::Active(eprt(&needed()?)?),
            "RETR" => Self::Retr(needed()?),
            "STOR" => Self::Stor(needed()?),
            "STOU" => Self::Stou(maybe()),
            "APPE" => Self::Appe(needed()?),
            "REST" => Self::Rest(offset(&needed()?)?),
            "ABOR" => Self::Abor,
            "LIST" => Self::List(maybe()),
            "NLST" => Self::Nlst(maybe()),
            "MLSD" => Self::Mlsd(maybe()),
            "MLST" => Self::Mlst(maybe()),
            "SIZE" => Self::Size(needed()?),
            "MDTM" => Self::Mdtm(needed()?),
            "MFMT" => mfmt(&needed()?)?,
            "CWD" | "XCWD" => Self::Cwd(needed()?),
            "CDUP" | "XCUP" => Self::Cdup,
            "PWD" | "XPWD" => Self::Pwd,
            "MKD" | "XMKD" => Self::Mkd(needed()?),
            "RMD" | "XRMD" => Self::Rmd(needed()?),
            "DELE" => Self::Dele(needed()?),
            "RNFR" => Self::Rnfr(needed()?),
            "RNTO" => Self::Rnto(needed()?),
            "AUTH" => Self::Auth(needed()?.trim().to_ascii_uppercase()),
            "PBSZ" => offset(needed()?.trim()).map(|_| Self::Pbsz)?,
            "PROT" => Self::Prot(needed()?.trim().to_ascii_uppercase()),
            "CCC" => Self::Ccc,
            "HASH" => Self::Hash(needed()?),
            "XCRC" => Self::Bare(HashAlgorithm::Crc32, unquoted(&needed()?)),
            "XSHA256" => Self::Bare(HashAlgorithm::Sha256, unquoted(&needed()?)),
            "SITE" => Self::Site(needed()?),
            "CLNT" => Self::Clnt,
            "LANG" => Self::Lang(word()),
            "HOST" => needed().map(|_| Self::Host)?,
            "AVBL" => Self::Avbl(maybe()),
            "SMNT" | "ADAT" | "MIC" | "CONF" | "ENC" => {
                return Err(FtpReply::new(502, format!("{verb} is not offered here")));
            }
            _ => return Err(FtpReply::new(500, "Unknown command")),
        })
    }
}

fn epsv(word: &str) -> Result<Epsv, FtpReply> {
    match word {
        "" => Ok(Epsv::Any),
        "1" => Ok(Epsv::V4),
        "2" => Ok(Epsv::V6),
        "ALL" => Ok(Epsv::All),
        _ => Err(FtpReply::new(522, "Network protocol not supported, use (1,2)")),
    }
}

fn eprt(text: &str) -> Result<SocketAddr, FtpReply> {
    parse_eprt(text).map_err(|error| match error {
        EprtError::Family => FtpReply::new(522, "Network protocol not supported, use (1,2)"),
        EprtError::Malformed => FtpReply::new(501, "EPRT takes |1|address|port| or |2|address|port|"),
    })
}

fn offset(text: &str) -> Result<u64, FtpReply> {
    parse_digits(text).ok_or_else(|| FtpReply::new(501, "A number of bytes is needed"))
}

fn mfmt(text: &str) -> Result<FtpCommand, FtpReply> {
    let (time, path) = text.split_once(' ').unwrap_or((text, ""));
    match calendar::parse(time).filter(|_| !path.is_empty()) {
        Some(time) => Ok(FtpCommand::Mfmt(time, path.to_owned())),
        None => Err(FtpReply::new(501, "MFMT takes YYYYMMDDHHMMSS and a path")),
    }
}

/// Removes the quotes that some clients put around the path of XCRC and XSHA256.
fn unquoted(text: &str) -> String {
    let inner = text
        .strip_prefix('"')
        .and_then(|text| text.strip_suffix('"'))
        .filter(|inner| !inner.is_empty());
    inner.unwrap_or(text).to_owned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn refused(line: &str) -> u16 {
        FtpCommand::parse(line.as_bytes()).unwrap_err().code()
    }

    #[test]
    fn commands_are_read_in_any_case_and_names_as_they_are() {
        let read = |line: &str| FtpCommand::parse(line.as_bytes()).unwrap();
        assert_eq!(read("retr  a b "), FtpCommand::Retr(" a b ".to_owned()));
        assert_eq!(read("XCUP"), FtpCommand::Cdup);
        assert_eq!(read("epsv all"), FtpCommand::Epsv(Epsv::All));
        assert_eq!(read("EPSV"), FtpCommand::Epsv(Epsv::Any));
        assert_eq!(
            read("PORT 10,0,0,1,4,1"),
            FtpCommand::Active("10.0.0.1:1025".parse().unwrap())
        );
        assert_eq!(
            read("EPRT |2|::1|1025|"),
            FtpCommand::Active("[::1]:1025".parse().unwrap())
        );
        assert_eq!(
            read("MFMT 19700101000001 a b"),
            FtpCommand::Mfmt(1000, "a b".to_owned())
        );
        assert_eq!(
            read("Opts utf8 on"),
            FtpCommand::Opts("UTF8".to_owned(), "on".to_owned())
        );
        assert_eq!(read("PASS "), FtpCommand::Pass(String::new()));
        assert_eq!(
            read("XCRC \"a b\""),
            FtpCommand::Bare(HashAlgorithm::Crc32, "a b".to_owned())
        );
        assert_eq!(read("LIST"), FtpCommand::List(None));
        assert_eq!(read("ALLO 1000 R 80"), FtpCommand::Allo(Some(1000)));
        assert_eq!(read("ALLO"), FtpCommand::Allo(None));
        let latin = FtpCommand::parse(b"STOR f\xfcr \x80.jpg").unwrap();
        assert_eq!(latin, FtpCommand::Stor("für €.jpg".to_owned()));
    }

    #[test]
    fn what_is_no_command_has_its_code() {
        for (line, code) in [
            ("", 500),
            ("FOO", 500),
            ("RETR", 501),
            ("RETR ", 501),
            ("REST -1", 501),
            ("REST 1x", 501),
            ("REST 99999999999999999999", 501),
            ("PORT 1,2", 501),
            ("EPRT |9|a|1|", 522),
            ("EPSV 7", 522),
            ("MFMT 2020 a", 501),
            ("MFMT 20200101000000", 501),
            ("SMNT a", 502),
            ("CWD a\rb", 501),
        ] {
            assert_eq!(refused(line), code, "{line}");
        }
    }

    proptest! {
        #[test]
        fn no_line_upsets_the_parser(line in proptest::collection::vec(any::<u8>(), 0..100)) {
            if let Err(reply) = FtpCommand::parse(&line) {
                prop_assert!((500..=522).contains(&reply.code()));
            }
        }
    }
}
