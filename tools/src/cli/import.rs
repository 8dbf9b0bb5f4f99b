//! `filegridctl import`.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use filegrid_common::registry::Access;

use super::{AssociationArg, Cli};
use crate::account::access;
use crate::admin_client::AdminClient;
use crate::import::files::FileImportOptions;
use crate::import::{ImportOptions, OldAccount, read_proftpd, read_sftpgo, read_system_users, read_vsftpd};
use crate::output::CommandOutput;

#[derive(Debug, Subcommand)]
pub(super) enum Import {
    /// Create accounts from a spreadsheet, all or none. Names that exist already are skipped.
    ///
    /// The file is CSV with a header. Its columns are username and, if you need them, role, email, description,
    /// chroot, password and rsaKey. An account without a password or key awaits an invitation.
    Csv {
        /// CSV file, as Excel or LibreOffice saves it.
        file: PathBuf,
        /// Role of the rows that name none, such as partner.
        #[arg(long, value_name = "NAME")]
        role: Option<String>,
        /// Show what would be created, and create nothing.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        association: AssociationArg,
    },
    /// Import a directory of files with their times. Run it where the files are.
    /// It can be repeated: files that are there already are skipped.
    Files {
        /// Directory with the files.
        directory: PathBuf,
        #[command(flatten)]
        options: FileImportOptions,
        #[command(flatten)]
        association: AssociationArg,
    },
    /// Import virtual users of vsftpd. They keep their passwords.
    Vsftpd {
        /// Password file of pam_pwdfile, or the text of a Berkeley DB for `db_load` or from `db_dump -p`.
        users: PathBuf,
        /// Configuration of vsftpd with the root directories and rights.
        #[arg(long, value_name = "FILE", default_value = "/etc/vsftpd.conf")]
        vsftpd_conf: PathBuf,
        #[command(flatten)]
        options: AccountImport,
    },
    /// Import the accounts in an AuthUserFile of ProFTPD. They keep their passwords.
    Proftpd {
        /// AuthUserFile, as `ftpasswd` writes it.
        users: PathBuf,
        /// Configuration of ProFTPD, which is searched for restrictions [default: that in /etc].
        #[arg(long, value_name = "FILE")]
        proftpd_conf: Option<PathBuf>,
        /// Import only members of this group; can be repeated.
        #[arg(long, value_name = "NAME")]
        group: Vec<String>,
        /// AuthGroupFile with these groups.
        #[arg(long, value_name = "FILE", default_value = "/etc/proftpd/ftpd.group")]
        group_file: PathBuf,
        #[command(flatten)]
        access: AccessArg,
        #[command(flatten)]
        options: AccountImport,
    },
    /// Import the users in a dump of SFTPGo. They keep their passwords and keys.
    Sftpgo {
        /// JSON file that `/api/v2/dumpdata` or Maintenance, Backup returns.
        dump: PathBuf,
        #[command(flatten)]
        options: AccountImport,
    },
    /// Import users of a system, but not those of its services. They keep their passwords and keys.
    SystemUsers {
        /// Import only members of this group; can be repeated.
        #[arg(long, value_name = "NAME")]
        group: Vec<String>,
        /// Import only users with these UIDs [default: 1000-59999].
        #[arg(long, value_name = "FIRST-LAST", value_parser = uids, conflicts_with = "group")]
        uids: Option<RangeInclusive<u32>>,
        /// Directory with passwd, shadow and group, and the configurations of OpenSSH, vsftpd and ProFTPD.
        #[arg(long, value_name = "DIR", default_value = "/etc")]
        etc: PathBuf,
        #[command(flatten)]
        access: AccessArg,
        #[command(flatten)]
        options: AccountImport,
    },
}

// Doc comments on these structs would replace the help texts of the commands.

#[derive(Debug, Args)]
pub(super) struct AccessArg {
    /// Rights of the accounts. RO: read; RW: read and write; WO: upload new files, and see nothing else.
    #[arg(long, default_value = "RW", value_parser = access)]
    access: Access,
}

#[derive(Debug, Args)]
pub(super) struct AccountImport {
    #[command(flatten)]
    options: ImportOptions,
    #[command(flatten)]
    association: AssociationArg,
}

impl AccountImport {
    fn run(
        &self,
        client: &AdminClient,
        source: &Path,
        accounts: Vec<OldAccount>,
    ) -> Result<CommandOutput, String> {
        if accounts.is_empty() {
            return Err(format!(
                "found no accounts in {}; expected the users of the other server, see --help",
                source.display()
            ));
        }
        let association = client.association_key(self.association.name())?;
        client.import_accounts(association, accounts, &self.options)
    }
}

impl Import {
    pub(super) fn run(&self, client: &AdminClient, cli: &Cli) -> Result<CommandOutput, String> {
        match self {
            Self::Csv {
                file,
                role,
                dry_run,
                association,
            } => {
                let association = client.association_key(association.name())?;
                client.import_sheet(association, file, role.as_deref(), *dry_run)
            }
            Self::Files {
                directory,
                options,
                association,
            } => client.import_files(
                client.association_key(association.name())?,
                directory,
                options,
                cli,
            ),
            Self::Vsftpd {
                users,
                vsftpd_conf,
                options,
            } => options.run(client, users, read_vsftpd(users, vsftpd_conf)?),
            Self::Proftpd {
                users,
                proftpd_conf,
                group,
                group_file,
                access,
                options,
            } => {
                let accounts =
                    read_proftpd(users, proftpd_conf.as_deref(), group_file, group, access.access)?;
                options.run(client, users, accounts)
            }
            Self::Sftpgo { dump, options } => options.run(client, dump, read_sftpgo(dump)?),
            Self::SystemUsers {
                group,
                uids,
                etc,
                access,
                options,
            } => {
                let users = read_system_users(etc, group, uids.as_ref(), access.access)?;
                options.run(client, &etc.join("passwd"), users)
            }
        }
    }
}

/// Parses a range of UIDs.
fn uids(text: &str) -> Result<RangeInclusive<u32>, String> {
    let range = text
        .split_once('-')
        .and_then(|(first, last)| Some(first.parse().ok()?..=last.parse().ok()?));
    range.ok_or_else(|| format!("{text} is not a range; expected FIRST-LAST, for example 2000-2999"))
}
