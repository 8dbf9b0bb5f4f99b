//! Questions of `filegrid init` about settings that no option names.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;

use filegrid_net::tls::CertificateFiles;
use rustls::pki_types::ServerName;

use super::Init;

/// Settings that only a person can know.
pub(super) struct Answers {
    /// Host name or IP address, in lower case.
    pub(super) name: String,
    pub(super) certificate: CertificateSource,
    /// Policy for TLS over FTP; `None` without FTP.
    pub(super) ftp_tls: Option<&'static str>,
}

/// Origin of the certificate.
pub(super) enum CertificateSource {
    /// Let's Encrypt, which sends messages to an address.
    Authority { email: String },
    /// Files of the operator.
    Files(CertificateFiles),
    /// `init` creates one.
    SelfSigned,
}

/// Takes the answers from the options, and asks for missing ones if there is a terminal.
///
/// # Errors
///
/// If an answer is missing or wrong.
pub(super) fn read_answers(options: &Init) -> Result<Answers, String> {
    let may_ask = !options.yes && io::stdin().is_terminal();
    let given = given_certificate(options);
    let is_complete = options.name.is_some() && given.is_some();
    let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let name = match &options.name {
        Some(name) => name.clone(),
        None if options.yes => machine,
        None if may_ask => question(
            "Name of this server for clients, such as files.example.com",
            &machine,
        )?,
        None => return Err("--name: it is missing; set it to the host name of this server".to_owned()),
    };
    let name = name.to_lowercase();
    let target = ServerName::try_from(name.as_str());
    let target =
        target.map_err(|_| format!("--name: {name:?} is not a host name such as files.example.com"))?;
    let certificate = match given {
        Some(certificate) => certificate,
        None if options.yes => CertificateSource::SelfSigned,
        None if may_ask => ask_certificate()?,
        None => {
            return Err("no certificate is chosen; use --email to get one from Let's Encrypt, --certificate and --key \
                        for your own, or --self-signed"
                .to_owned());
        }
    };
    if matches!(certificate, CertificateSource::Authority { .. }) && !matches!(target, ServerName::DnsName(_))
    {
        return Err(format!(
            "--name: Let's Encrypt issues no certificate for the address {name}; use a host name, or --self-signed"
        ));
    }
    let accepts_plain = match options.ftp_tls.as_deref() {
        Some(policy) => policy == "optional",
        None => may_ask && !is_complete && !options.no_ftp && wants_plain_ftp()?,
    };
    let policy = if accepts_plain { "optional" } else { "required" };
    Ok(Answers {
        name,
        certificate,
        ftp_tls: (!options.no_ftp).then_some(policy),
    })
}

fn given_certificate(options: &Init) -> Option<CertificateSource> {
    if let (Some(chain), Some(key)) = (&options.certificate, &options.key) {
        return Some(CertificateSource::Files(CertificateFiles {
            chain: chain.clone(),
            key: key.clone(),
        }));
    }
    if options.self_signed {
        return Some(CertificateSource::SelfSigned);
    }
    let email = options.email.clone();
    email.map(|email| CertificateSource::Authority { email })
}

fn ask_certificate() -> Result<CertificateSource, String> {
    let text = "Certificate: 1 from Let's Encrypt, if this server is reachable from the internet; 2 your own files; 3 \
                self-signed";
    loop {
        match question(text, "1")?.as_str() {
            "1" => {
                let email = question(
                    "Your e-mail address for Let's Encrypt, whose terms you accept",
                    "",
                )?;
                return Ok(CertificateSource::Authority { email });
            }
            "2" => {
                return Ok(CertificateSource::Files(CertificateFiles {
                    chain: PathBuf::from(question("File with the certificate and its chain (PEM)", "")?),
                    key: PathBuf::from(question("File with its key (PEM)", "")?),
                }));
            }
            "3" => return Ok(CertificateSource::SelfSigned),
            _ => {}
        }
    }
}

fn wants_plain_ftp() -> Result<bool, String> {
    let text =
        "Accept FTP without encryption, for old devices? Others can then read their passwords (yes, no)";
    Ok(question(text, "no")?.to_lowercase().starts_with('y'))
}

/// Asks until there is an answer. An empty line selects the default, unless that is empty too.
fn question(text: &str, default: &str) -> Result<String, String> {
    let failed = |error: io::Error| format!("cannot ask on the terminal: {error}");
    let shown = if default.is_empty() {
        String::new()
    } else {
        format!(" [{default}]")
    };
    loop {
        let mut output = io::stdout();
        write!(output, "{text}{shown}: ").map_err(failed)?;
        output.flush().map_err(failed)?;
        let mut line = String::new();
        if io::stdin().read_line(&mut line).map_err(failed)? == 0 {
            return Err("the input has ended before all questions were answered".to_owned());
        }
        match line.trim() {
            "" if default.is_empty() => {}
            "" => return Ok(default.to_owned()),
            answer => return Ok(answer.to_owned()),
        }
    }
}
