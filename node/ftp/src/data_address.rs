//! Formats of data connection addresses in PORT, EPRT and PASV.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::str::FromStr;

/// Parses the argument of PORT: six numbers (RFC 959 §5.3.2).
#[must_use]
pub fn parse_port(text: &str) -> Option<SocketAddrV4> {
    let numbers: Option<Vec<u8>> = text.split(',').map(|part| parse_digits(part.trim())).collect();
    let [a, b, c, d, high, low] = numbers?.try_into().ok()?;
    Some(SocketAddrV4::new(
        Ipv4Addr::new(a, b, c, d),
        u16::from_be_bytes([high, low]),
    ))
}

/// Error in an argument of EPRT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EprtError {
    /// The syntax is wrong.
    Malformed,
    /// The address family is neither IPv4 nor IPv6.
    Family,
}

/// Parses the argument of EPRT: `<d>family<d>address<d>port<d>` (RFC 2428 §2).
///
/// # Errors
///
/// See [`EprtError`].
pub fn parse_eprt(text: &str) -> Result<SocketAddr, EprtError> {
    let delimiter = text.chars().next().ok_or(EprtError::Malformed)?;
    if !('\u{21}'..='\u{7e}').contains(&delimiter) {
        return Err(EprtError::Malformed);
    }
    let parts: Vec<_> = text.split(delimiter).collect();
    let ["", family, address, port, ""] = parts[..] else {
        return Err(EprtError::Malformed);
    };
    let port = parse_digits(port).ok_or(EprtError::Malformed)?;
    let address: IpAddr = match family {
        "1" => IpAddr::V4(address.parse().map_err(|_| EprtError::Malformed)?),
        "2" => IpAddr::V6(address.parse().map_err(|_| EprtError::Malformed)?),
        _ => return Err(EprtError::Family),
    };
    Ok(SocketAddr::new(address, port))
}

/// Parses a number that consists of digits only, without a sign.
pub(super) fn parse_digits<T: FromStr>(text: &str) -> Option<T> {
    let has_only_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| has_only_digits)
}

/// Formats an address as the six numbers of a PASV reply.
#[must_use]
pub fn six_numbers(address: Ipv4Addr, port: u16) -> String {
    let [a, b, c, d] = address.octets();
    let [high, low] = port.to_be_bytes();
    format!("{a},{b},{c},{d},{high},{low}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn arguments_are_read_strictly() {
        assert_eq!(parse_port("10,0,0,1,4,1"), Some("10.0.0.1:1025".parse().unwrap()));
        for bad in [
            "",
            "1,2,3,4,5",
            "1,2,3,4,5,6,7",
            "256,0,0,1,4,1",
            "+1,2,3,4,5,6",
            "a,2,3,4,5,6",
            "1,2,3,4,,6",
        ] {
            assert_eq!(parse_port(bad), None, "{bad}");
        }
        assert_eq!(
            parse_eprt("|1|10.0.0.1|1025|"),
            Ok("10.0.0.1:1025".parse().unwrap())
        );
        assert_eq!(parse_eprt("!2!::1!1025!"), Ok("[::1]:1025".parse().unwrap()));
        assert_eq!(parse_eprt("|3|x|1|"), Err(EprtError::Family));
        for bad in [
            "",
            "|",
            "|1|10.0.0.1|1025",
            "|1|::1|1025|",
            "|2|10.0.0.1|1|",
            "|1|10.0.0.1|65536|",
            "|1|a|1||",
            "é1é",
        ] {
            assert_eq!(parse_eprt(bad), Err(EprtError::Malformed), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn no_argument_upsets_a_parser(text in "\\PC{0,40}") {
            let _ = parse_port(&text);
            let _ = parse_eprt(&text);
        }

        #[test]
        fn what_is_written_is_read(address in any::<[u8; 4]>(), port in any::<u16>()) {
            let address = Ipv4Addr::from(address);
            prop_assert_eq!(parse_port(&six_numbers(address, port)), Some(SocketAddrV4::new(address, port)));
            let shown = format!("|1|{address}|{port}|");
            prop_assert_eq!(parse_eprt(&shown), Ok((address, port).into()));
        }
    }
}
