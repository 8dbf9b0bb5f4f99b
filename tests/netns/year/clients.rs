//! Client programs, as shell scripts that never repeat a failed request.
//!
//! A script runs in a directory of its own, and transfers the files that its arguments name. It gets these variables:
//!
//! - `HOST`, the key `ASSOCIATION`, its `TOKEN`, and the `PASSWORD` of its accounts
//! - `LIST`: the names of the files, separated by commas
//! - `KIB`: the rate of a slow transfer in KiB/s
//! - `PAUSE`: set if a session pauses between its files, for so many seconds

/// Functions that all scripts can use.
///
/// `HOME` has the certificate of the server, and the configuration of OpenSSH.
pub(super) const FUNCTIONS: &str = r#"
    LOGIN=${KIB:+slow-}client@$ASSOCIATION
    curl() {
        command curl --silent --show-error --fail-early --fail-with-body --cacert "$HOME/certificate.pem" \
            ${KIB:+--limit-rate ${KIB}k} ${PAUSE:+--rate 5/s} "$@"
    }
    rest() { curl -H "Authorization: Bearer $TOKEN" "$@"; }
    login() { curl -u "$LOGIN:$PASSWORD" "$@"; }
    tus() { curl -H 'Tus-Resumable: 1.0.0' "$@"; }
    append() {
        tus "https://$HOST$path" -X PATCH -H 'Content-Type: application/offset+octet-stream' \
            -H "Upload-Offset: $1" -T "$2"
    }
    commands() { verb=$1; shift; for name; do echo "$verb $name"; [ -z "$PAUSE" ] || echo "!sleep $PAUSE"; done; }
    lftp() {
        command lftp -c "set cmd:fail-exit yes; set net:max-retries 1; set net:limit-rate ${KIB:-0}K
            set ftp:ssl-force yes; set ssl:ca-file $HOME/certificate.pem
            open -u '$LOGIN,$PASSWORD' $HOST; $(commands "$@")"
    }
    openssh() { program=$1; shift; $program -F "$HOME/ssh_config" -o "User=$LOGIN" ${KIB:+-l $((KIB * 8))} "$@"; }
"#;

/// Program and protocol with which files are transferred.
pub(super) struct Protocol {
    pub name: &'static str,
    pub upload: &'static str,
    pub download: &'static str,
}

const REST: Protocol = Protocol {
    name: "rest",
    upload: r#"rest "https://$HOST/api/upload" -F "f=@$1""#,
    download: r#"rest "https://$HOST/api/download/single?path=/{$LIST}" -o '#1'"#,
};

const WEBDAV: Protocol = Protocol {
    name: "webdav",
    upload: r#"login "https://$HOST/dav/" -T "{$LIST}""#,
    download: r#"login "https://$HOST/dav/{$LIST}" -o '#1'"#,
};

/// The three requests of an upload may reach three nodes.
const TUS: Protocol = Protocol {
    name: "tus",
    upload: r#"
        path=$(tus "https://$HOST/api/uploads" -X POST -H "Authorization: Bearer $TOKEN" -w '%header{location}' \
            -H "Upload-Length: $(wc -c < "$1")" -H "Upload-Metadata: filename $(printf %s "$1" | base64)") ||
            { echo "$path"; exit 1; }
        head -c 500 "$1" > first; tail -c +501 "$1" > second
        append 0 first; append 500 second"#,
    download: REST.download,
};

/// Without TLS, and with `EPSV`.
const FTP: Protocol = Protocol {
    name: "ftp",
    upload: r#"login "ftp://$HOST/" -T "{$LIST}""#,
    download: r#"login "ftp://$HOST/{$LIST}" -o '#1'"#,
};

/// With `AUTH TLS` and `PASV`.
const EXPLICIT_FTPS: Protocol = Protocol {
    name: "ftpes",
    upload: r#"lftp put "$@""#,
    download: r#"lftp get "$@""#,
};

const IMPLICIT_FTPS: Protocol = Protocol {
    name: "ftps",
    upload: r#"login "ftps://$HOST/" -T "{$LIST}""#,
    download: r#"login "ftps://$HOST/{$LIST}" -o '#1'"#,
};

const SFTP: Protocol = Protocol {
    name: "sftp",
    upload: r#"commands put "$@" | openssh sftp -b - "$HOST""#,
    download: r#"commands get "$@" | openssh sftp -b - "$HOST""#,
};

const SCP: Protocol = Protocol {
    name: "scp",
    upload: r#"openssh scp -O "$1" "$HOST:$1""#,
    download: r#"openssh scp -O "$HOST:$1" ."#,
};

/// Way in which a client uses its connections.
pub(super) struct Pace {
    pub name: &'static str,
    /// Number of files on one connection.
    pub files: u64,
    pub file_bytes: usize,
    /// Variables for the scripts.
    pub variables: &'static [(&'static str, &'static str)],
}

const SHORT: Pace = Pace {
    name: "short",
    files: 1,
    file_bytes: 2000,
    variables: &[],
};

/// A connection lasts three seconds, and is idle for most of that time.
const KEPT_ALIVE: Pace = Pace {
    name: "kept-alive",
    files: 15,
    file_bytes: 1000,
    variables: &[("PAUSE", "0.2")],
};

/// Rate of slow transfers in KiB/s.
pub(super) const SLOW_KIB: &str = "50";

/// A transfer lasts four seconds.
const SLOW: Pace = Pace {
    name: "slow",
    files: 1,
    file_bytes: 200 << 10,
    variables: &[("KIB", SLOW_KIB)],
};

/// The clients, which all run at the same time.
#[rustfmt::skip]
pub(super) const CLIENTS: [(Pace, Protocol); 18] = [
    (SHORT, REST), (SHORT, WEBDAV), (SHORT, TUS), (SHORT, FTP), (SHORT, EXPLICIT_FTPS), (SHORT, IMPLICIT_FTPS),
    (SHORT, SFTP), (SHORT, SCP),
    (KEPT_ALIVE, WEBDAV), (KEPT_ALIVE, FTP), (KEPT_ALIVE, SFTP),
    (SLOW, REST), (SLOW, WEBDAV), (SLOW, TUS), (SLOW, FTP), (SLOW, EXPLICIT_FTPS), (SLOW, SFTP), (SLOW, SCP),
];
