//! Settings for certificates of an authority.

use std::path::{Path, PathBuf};

use hyper::Uri;
use rustls::pki_types::DnsName;

/// Settings for certificates of an authority, after they were checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeSettings {
    /// Host names in the certificate, in lower case.
    pub names: Vec<String>,
    /// E-mail address for messages of the authority; may be empty.
    pub email: String,
    /// URL of the directory of the authority (RFC 8555, section 7.1.1).
    pub directory: String,
}

impl AcmeSettings {
    /// Checks the values of `acme_names`, `acme_email` and `acme_directory`.
    ///
    /// # Errors
    ///
    /// Names the key and describes what is wrong with its value.
    pub fn new(names: &[String], email: &str, directory: &str) -> Result<Self, String> {
        for name in names {
            if name.starts_with("*.") {
                return Err(format!(
                    "acme_names: {name:?} needs a DNS record as a proof, which the node cannot create; list each name"
                ));
            }
            if DnsName::try_from(name.as_str()).is_err() || name.ends_with('.') {
                return Err(format!(
                    "acme_names: {name:?} is not a host name; expected one such as files.example.com"
                ));
            }
        }
        let is_email = email
            .split_once('@')
            .is_some_and(|(user, host)| !user.is_empty() && !host.is_empty());
        if !email.is_empty() && (!is_email || email.contains(char::is_whitespace)) {
            return Err(format!("acme_email: {email:?} is not an e-mail address"));
        }
        let url = directory.parse::<Uri>().ok();
        if url.is_none_or(|url| url.scheme_str() != Some("https") || url.host().is_none()) {
            return Err(format!(
                "acme_directory: {directory:?} is not the URL of an authority; expected one that begins with https://"
            ));
        }
        Ok(Self {
            names: names.iter().map(|name| name.to_lowercase()).collect(),
            email: email.to_owned(),
            directory: directory.to_owned(),
        })
    }

    /// Returns the directory for the files of this authority.
    ///
    /// Each authority has its own, so that a certificate for tests never serves customers after a change of the
    /// authority.
    pub(super) fn files(&self, data: &Path) -> PathBuf {
        let name = self.directory.trim_start_matches("https://");
        let is_safe = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-');
        let name = name.replace(|letter: char| !is_safe(letter), "_");
        data.join("acme").join(name)
    }

    /// Returns the file with the issued certificate and its key. It may not exist yet.
    #[must_use]
    pub fn certificate(&self, data: &Path) -> PathBuf {
        self.files(data).join("certificate.pem")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIRECTORY: &str = "https://acme-v02.api.letsencrypt.org/directory";

    fn settings(name: &str, email: &str, directory: &str) -> Result<AcmeSettings, String> {
        AcmeSettings::new(&[name.to_owned()], email, directory)
    }

    #[test]
    fn each_authority_has_its_own_files() {
        let settings = |directory| settings("Files.example.com", "", directory).unwrap();
        assert_eq!(settings(DIRECTORY).names, ["files.example.com"]);
        let data = Path::new("/data");
        assert_eq!(
            settings(DIRECTORY).certificate(data),
            Path::new("/data/acme/acme-v02.api.letsencrypt.org_directory/certificate.pem")
        );
        let own = settings("https://127.0.0.1:14000/../dir").files(data);
        assert_eq!(own, Path::new("/data/acme/127.0.0.1_14000_.._dir"));
    }

    #[test]
    fn wrong_values_are_named() {
        assert!(settings("files.example.com", "you@example.com", DIRECTORY).is_ok());
        for (name, email, directory, named) in [
            ("*.example.com", "", DIRECTORY, "acme_names"),
            ("https://files.example.com", "", DIRECTORY, "acme_names"),
            ("192.0.2.1", "", DIRECTORY, "acme_names"),
            ("", "", DIRECTORY, "acme_names"),
            ("a.example.com", "you", DIRECTORY, "acme_email"),
            ("a.example.com", "", "http://a.example.com/", "acme_directory"),
            ("a.example.com", "", "", "acme_directory"),
        ] {
            let error = settings(name, email, directory).unwrap_err();
            assert!(error.starts_with(named), "{error}");
        }
    }
}
