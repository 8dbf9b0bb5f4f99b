//! The table of senders. Each row is a test, and docs/clients.md lists them all.
//!
//! A command sets only the address, the login, the trust in the node, and an exit status for failures. All else stays
//! at the defaults of its client.
//!
//! `tests/run senders::table::rclone` sends three files or a few more in each cell of a row. `tests/run --long
//! a_hundred_files` sends 100 files with rclone, lftp, paramiko and basic-ftp.
//!
//! To add a client:
//!
//! 1. Add a row with its needs, its shell command, and the options of node and account that it requires. A library
//!    also needs a small driver program in this folder.
//! 2. Add its package to `tests/runner/install.py`.
//! 3. Run `tests/run senders::manual`, which prints the table that `docs/clients.md` must contain.

use crate::senders::sender::Protocol::{Ftp, Ftps, Scp, Sftp, WebDav};
use crate::senders::sender::Sender;

/// Declares `TABLE`, and a test for each of its rows.
macro_rules! table {
    ($(#[$needs:meta] $name:ident: $sender:expr,)*) => {
        pub(crate) const TABLE: &[Sender] = &[$($sender),*];
        $(
            #[test]
            #[$needs]
            fn $name() {
                Sender::check(&$sender);
            }
        )*
    };
}

const fn client(client: &'static str, version: &'static str) -> Sender {
    Sender {
        client,
        version,
        protocol: Sftp,
        node_options: &[],
        account_options: &[],
        setup: "",
        command: "",
        directory: "",
        file_count: 3,
    }
}

const OPENSSH: Sender = client("OpenSSH `sftp` and `scp`", "9.2");
const RCLONE: Sender = Sender {
    setup: r#""$RCLONE" obscure "$PASSWORD" > ~/obscured"#,
    // More files than rclone has transfers, so that a connection of its pool renames what another one has sent.
    file_count: 8,
    ..client("rclone", "1.73")
};
const LFTP: Sender = client("lftp", "4.9.2");
const CURL: Sender = client("curl", "7.88");
const FSSPEC: Sender = client("fsspec (Python)", "2027.1");
const JSCH: Sender = Sender {
    setup: r#"javac -J-XX:TieredStopAtLevel=1 -cp "$SHARE/java/jsch.jar" -d ~ "$DRIVERS/Send.java""#,
    command: r#"java -XX:TieredStopAtLevel=1 -cp "$SHARE/java/jsch.jar:$HOME" Send *"#,
    ..client("JSch (Java)", "0.1.55")
};

table! {
    #[ignore = "needs sftp"]
    openssh_by_sftp: Sender {
        // With -b alone, sftp does not ask for a password.
        command: r#"echo 'put *' | sftp $SSH_OPTIONS -o BatchMode=no -b - -P "$PORT" "$NAME@$HOST""#,
        ..OPENSSH
    },
    #[ignore = "needs scp"]
    openssh_by_scp: Sender {
        protocol: Scp,
        // Without -O, scp sends the requests of SFTP.
        command: r#"scp -O $SSH_OPTIONS -P "$PORT" file0.bin file2.bin "$NAME@$HOST:"
                    scp $SSH_OPTIONS -P "$PORT" file1.bin "$NAME@$HOST:""#,
        ..OPENSSH
    },
    #[ignore = "needs rclone-current"]
    rclone_by_sftp: Sender {
        command: r#""$RCLONE" copy . ":sftp,host=$HOST,port=$PORT,user=$NAME,pass=$(cat ~/obscured):""#,
        ..RCLONE
    },
    #[ignore = "needs rclone-current"]
    rclone_by_ftp: Sender {
        protocol: Ftp,
        command: r#""$RCLONE" copy . ":ftp,host=$HOST,port=$PORT,user=$NAME,pass=$(cat ~/obscured):""#,
        ..RCLONE
    },
    #[ignore = "needs rclone-current"]
    rclone_by_webdav: Sender {
        protocol: WebDav,
        command: r#""$RCLONE" copy . \
                    ":webdav,url='http://$HOST:$PORT/dav',user=$NAME,pass=$(cat ~/obscured):""#,
        ..RCLONE
    },
    #[ignore = "needs lftp, ssh"]
    lftp_by_sftp: Sender {
        command: r#"lftp -u "$NAME,$PASSWORD" "sftp://$HOST:$PORT" \
                    -e "set sftp:connect-program 'ssh -ax $SSH_OPTIONS'; mirror -R . /; exit""#,
        ..LFTP
    },
    #[ignore = "needs lftp"]
    lftp_by_ftps: Sender {
        protocol: Ftps,
        command: r#"lftp -u "$NAME,$PASSWORD" "ftp://$HOST:$PORT" \
                    -e 'set ssl:verify-certificate no; mirror -R . /; exit'"#,
        ..LFTP
    },
    #[ignore = "needs curl"]
    curl_by_sftp: Sender {
        command: r#"curl -sS --fail-early -k -u "$NAME:$PASSWORD" -T 'file[0-2].bin' "sftp://$HOST:$PORT/""#,
        ..CURL
    },
    #[ignore = "needs curl"]
    curl_by_ftp: Sender {
        protocol: Ftp,
        command: r#"curl -sS --fail-early -u "$NAME:$PASSWORD" -T 'file[0-2].bin' "ftp://$HOST:$PORT/""#,
        ..CURL
    },
    #[ignore = "needs curl"]
    curl_by_webdav: Sender {
        protocol: WebDav,
        command: r#"curl -sSf --fail-early -u "$NAME:$PASSWORD" -T 'file[0-2].bin' "http://$HOST:$PORT/dav/""#,
        ..CURL
    },
    #[ignore = "needs curl, ssh-keygen"]
    curl_with_an_rsa_key: Sender {
        client: "curl with an RSA user key",
        node_options: &["sftp_old_clients"],
        account_options: &["AllowSha1"],
        setup: "ssh-keygen -q -t rsa -b 2048 -m PEM -N '' -f ~/key",
        command: r#"curl -sS --fail-early -k -u "$NAME:" --key ~/key -T 'file[0-2].bin' "sftp://$HOST:$PORT/""#,
        ..CURL
    },
    #[ignore = "needs python:paramiko"]
    paramiko_by_sftp: Sender {
        command: r#"python3 "$DRIVERS/send_paramiko.py" *"#,
        ..client("paramiko (Python)", "5.1")
    },
    #[ignore = "needs python:fsspec, python:paramiko"]
    fsspec_by_sftp: Sender {
        command: r#"python3 "$DRIVERS/send_fsspec.py" sftp *"#,
        ..FSSPEC
    },
    #[ignore = "needs python:fsspec"]
    fsspec_by_ftp: Sender {
        protocol: Ftp,
        command: r#"python3 "$DRIVERS/send_fsspec.py" ftp *"#,
        ..FSSPEC
    },
    #[ignore = "needs java, javac, jsch"]
    jsch_by_sftp: JSCH,
    #[ignore = "needs java, javac, jsch, ssh-keygen"]
    jsch_with_an_rsa_key: Sender {
        client: "JSch (Java) with an RSA user key",
        node_options: &["sftp_old_clients"],
        account_options: &["AllowSha1"],
        setup: r#"ssh-keygen -q -t rsa -b 2048 -m PEM -N '' -f ~/key
                  javac -J-XX:TieredStopAtLevel=1 -cp "$SHARE/java/jsch.jar" -d ~ "$DRIVERS/Send.java""#,
        ..JSCH
    },
    #[ignore = "needs php, phpseclib"]
    phpseclib_by_sftp: Sender {
        command: r#"php -d "include_path=$SHARE/php" "$DRIVERS/send_phpseclib.php" *"#,
        ..client("phpseclib (PHP)", "2.0.42")
    },
    #[ignore = "needs node, npm:basic-ftp"]
    basic_ftp_by_ftps: Sender {
        protocol: Ftps,
        command: r#"node "$DRIVERS/send_basic_ftp.cjs" *"#,
        // It ends an empty file without `close_notify`, and at times even before the end of the TLS handshake.
        file_count: 9,
        ..client("basic-ftp (Node.js)", "6.2")
    },
    #[ignore = "needs ffmpeg"]
    ffmpeg_by_ftp: Sender {
        protocol: Ftp,
        account_options: &["PublishUnconfirmed"],
        // The format `data` copies the bytes, so that the test can compare them.
        command: r#"for file in *; do
                        ffmpeg -v error -f data -i "$file" -map 0 -c copy -f data \
                            "ftp://$NAME:$PASSWORD@$HOST:$PORT/$file"
                    done"#,
        file_count: 2,
        ..client("ffmpeg", "5.1")
    },
    #[ignore = "needs busybox"]
    busybox_into_a_missing_directory: Sender {
        protocol: Ftp,
        account_options: &["CreateParents"],
        command: r#"for file in *; do
                        busybox ftpput -u "$NAME" -p "$PASSWORD" -P "$PORT" "$HOST" "2026/12/24/$file" "$file"
                    done"#,
        directory: "2026/12/24/",
        ..client("BusyBox `ftpput` into a missing directory", "1.35")
    },
}

#[test]
#[ignore = "takes minutes; needs rclone-current, lftp, ssh, python:paramiko, node, npm:basic-ftp"]
fn a_hundred_files_arrive_once() {
    let clients = ["rclone", "lftp", "paramiko", "basic-ftp"];
    for row in TABLE {
        if clients.iter().any(|name| row.client.starts_with(name)) {
            Sender {
                file_count: 100,
                ..*row
            }
            .check();
        }
    }
}
