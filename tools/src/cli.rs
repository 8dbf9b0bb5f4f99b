//! Commands and options of `filegridctl`.

mod account;
mod api_user;
mod association;
mod bin;
mod group;
mod help;
mod history;
mod import;
mod limits;
mod may_stop;
mod named_operator;
mod node;
mod overview;
mod rebalance;
mod secrets_key;
mod status;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use filegrid_common::authority_directory::AuthorityDirectory;
use filegrid_common::config_loader::variables;
use filegrid_common::credentials;
use filegrid_common::threads::new_runtime;
use uuid::Uuid;

use self::account::Account;
use self::api_user::ApiUser;
use self::association::Association;
use self::bin::Bin;
use self::group::{ClusterSetting, Group};
use self::history::History;
use self::import::Import;
use self::named_operator::NamedOperator;
use self::node::Node;
use self::rebalance::Rebalance;
use self::secrets_key::SecretsKey;
use crate::admin_client::AdminClient;
use crate::apply::ApplyOptions;
use crate::client::OperatorClient;
use crate::mirror::RefreshOptions;
use crate::nodes::parse_node;
use crate::output::CommandOutput;
use crate::protection::ProtectOptions;
use crate::transfer::{PullOptions, PushOptions};
use crate::{backup, init, settings};

/// Manages a filegrid server or cluster.
///
/// On the machine of a server, it needs no settings. For an installed server, run it as root. For one that runs from
/// the source, run it in the directory where you have started that server. On another machine, set FILEGRIDCTL_ADMIN to
/// the address of the operator's API, by default 127.0.0.1:8081, and FILEGRIDCTL_OPERATOR_TOKEN to the token.
#[derive(Debug, Parser)]
#[command(name = "filegridctl", version)]
pub struct Cli {
    /// Configuration with the members, the operator's API and credentials, as written by `cluster init`.
    /// FILEGRIDCTL_<KEY> variables override it.
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) config: Option<PathBuf>,
    /// Print JSON instead of text, also for errors.
    #[arg(long, global = true)]
    pub json: bool,
    #[command(subcommand)]
    topic: Topic,
}

#[derive(Debug, Subcommand)]
enum Topic {
    /// Show whether all is well: nodes, disks, copies, backups, jobs and alarms.
    /// Exits with 1 if somebody must act.
    Status,
    /// Print the address at which a browser creates the first administrator.
    Setup(AssociationArg),
    /// Manage the metadata cluster. Only `version` and `raise-version` also work on a single server.
    #[command(subcommand)]
    Cluster(Cluster),
    /// List, drain and remove storage nodes.
    #[command(subcommand)]
    Node(Node),
    /// Manage the groups: the data of each node, with its copies on others.
    #[command(subcommand)]
    Group(Group),
    /// Back up all present and future associations to a bucket, continuously.
    ///
    /// The node tests the bucket first. Credentials come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY,
    /// AZURE_STORAGE_ACCOUNT_KEY, AZURE_STORAGE_SAS_TOKEN or GOOGLE_SERVICE_ACCOUNT_KEY. Without them, a known
    /// bucket keeps its credentials, and a new one is used with those of the nodes.
    Protect(ProtectOptions),
    /// Show the last backups at storage targets, and what a restore would not bring back.
    /// Exits with 1 unless the installation is protected and all backups work.
    Backups,
    /// Take the buckets back from a restored server that has superseded this installation.
    ///
    /// Stop that server first. All flows here are disabled, because it may have delivered their files.
    Reclaim,
    /// Write the metadata of a cluster to a file. It contains accounts and the tree, but no file contents.
    Backup {
        /// New file; an existing one is not replaced.
        file: PathBuf,
    },
    /// Verify that a file of `backup` is complete and undamaged.
    Verify {
        /// Backup file.
        file: PathBuf,
    },
    /// Create the data of a member from a file of `backup`.
    /// To restore from a bucket, use `filegrid restore`.
    Restore {
        /// Backup file.
        file: PathBuf,
        /// Data directory of the member; an existing one is not replaced.
        data: PathBuf,
        /// Members of the new cluster as ID@HOST:PORT, separated by commas, such as 1@10.0.0.1:8090.
        #[arg(long, value_name = "LIST", value_delimiter = ',', required = true)]
        members: Vec<String>,
    },
    /// Compare the rows of nodes with those of the cluster now.
    /// Exits with 1 if they differ or a node does not reply.
    Fsck {
        /// Node ID, 16 hexadecimal digits; can be repeated [default: all].
        #[arg(long, value_name = "NODE", value_parser = node_number)]
        node: Vec<u64>,
        /// Maximum time to wait for the nodes.
        #[arg(long, value_name = "SECONDS", default_value_t = 3600)]
        wait: u64,
    },
    /// List entries that the cluster has and their home nodes have lost.
    Lost,
    /// Show who owns the space on the disk of each node: files, bins, garbage, replicas and so on.
    Disk,
    /// Tell a node that its clock is right, after a leap or a long downtime.
    ///
    /// The node then removes all that is old enough by that clock, so check the date first.
    ConfirmClock,
    /// Accept the accounts and settings of a restored cluster.
    ///
    /// Flows, retention rules and other removals then continue, so check them first.
    ConfirmRegistry,
    /// Manage associations: customers with files, API users and FTP accounts of their own.
    #[command(subcommand)]
    Association(Association),
    /// Manage users of the REST API.
    #[command(subcommand)]
    ApiUser(ApiUser),
    /// Manage accounts, which log in by name over FTP, SFTP and other protocols.
    #[command(subcommand)]
    Account(Account),
    /// Restore what users have deleted, or remove it for good.
    #[command(subcommand)]
    Bin(Bin),
    /// Make accounts, targets, flows and other objects equal to a document.
    /// Logs in as an API user: set FILEGRIDCTL_ASSOCIATION_KEY, FILEGRIDCTL_ACCESS_KEY and FILEGRIDCTL_SECRET_KEY.
    Apply(ApplyOptions),
    /// Upload a directory or a file. It can be repeated: files that the server has already are skipped.
    /// Needs the keys of an API user, like `apply`, or FILEGRIDCTL_USERNAME and FILEGRIDCTL_PASSWORD of an account.
    Push(PushOptions),
    /// Download a directory or a file. It can be repeated: files that are here already are skipped.
    /// Needs the keys of an API user, like `apply`, or FILEGRIDCTL_USERNAME and FILEGRIDCTL_PASSWORD of an account.
    Pull(PullOptions),
    /// Replace the key that encrypts the secrets of the cluster.
    #[command(subcommand)]
    SecretsKey(SecretsKey),
    /// Import accounts and files of other servers.
    #[command(subcommand)]
    Import(Import),
    /// Show the webhooks of all associations, and send events again.
    #[command(subcommand)]
    Webhook(Webhook),
    /// Show the mirrors of all associations, with their lag and what their targets lack, or refresh one.
    #[command(subcommand)]
    Mirror(Mirror),
    /// Show the OpenPGP keys of all associations.
    #[command(subcommand, alias = "keys")]
    Key(Key),
    /// Show the clients that are connected to any node, and end their sessions.
    #[command(subcommand)]
    Session(Session),
    /// Search the history: changes, downloads, logins and refusals, the newest first.
    History(History),
    /// List the webhooks, flows and other jobs that do not work, with cause and remedy.
    /// Exits with 1 if there is one, or if a node does not reply.
    Jobs,
    /// Show the sums of uploads, downloads and failures.
    Traffic(overview::Traffic),
    /// Show the expectations of all associations: files that are due by a deadline.
    #[command(subcommand)]
    Expectation(Expectation),
    /// Show the flows of all associations.
    #[command(subcommand)]
    Flow(Flow),
    /// List recent failed logins and operations on all nodes.
    Failures,
    /// Manage the people and programs that may use the operator's API and the console.
    #[command(subcommand)]
    Operator(NamedOperator),
}

// Doc comments on these structs would replace the help texts of the commands.

#[derive(Debug, Args)]
struct AssociationArg {
    /// Key, handle or name of the association [default: the only one].
    #[arg(long, value_name = "ASSOCIATION")]
    association: Option<String>,
}

impl AssociationArg {
    fn name(&self) -> Option<&str> {
        self.association.as_deref()
    }
}

#[derive(Debug, Args)]
struct AssociationOrKey {
    /// The same as --association.
    #[arg(value_name = "ASSOCIATION", conflicts_with = "association")]
    key: Option<String>,
    #[command(flatten)]
    option: AssociationArg,
}

impl AssociationOrKey {
    fn name(&self) -> Option<&str> {
        self.key.as_deref().or_else(|| self.option.name())
    }
}

#[derive(Debug, Subcommand)]
enum Webhook {
    /// List the webhooks of all associations.
    List,
    /// Show a webhook with its latest deliveries.
    Show {
        /// ID of the webhook.
        id: Uuid,
        /// Show only deliveries in this state.
        #[arg(long, value_parser = ["pending", "delivered", "failed"])]
        state: Option<String>,
    },
    /// Send a delivery again.
    Retry {
        /// ID of the webhook.
        id: Uuid,
        /// ID of the delivery.
        delivery: String,
    },
}

#[derive(Debug, Subcommand)]
enum Key {
    /// List the OpenPGP keys of all associations, with their expiry.
    List,
}

#[derive(Debug, Subcommand)]
enum Mirror {
    /// List the mirrors of all associations.
    List,
    /// Show a mirror with the first missing objects.
    Show {
        /// ID of the mirror.
        id: Uuid,
    },
    /// Let a bucket mirror look for changes that other programs have made.
    /// Needs the keys of an API user, like `apply`.
    Refresh(RefreshOptions),
}

#[derive(Debug, Subcommand)]
enum Expectation {
    /// List the expectations of all associations, with their last results.
    List,
}

#[derive(Debug, Subcommand)]
enum Flow {
    /// List the flows of all associations, with the numbers of their unfinished jobs.
    List,
}

#[derive(Debug, Subcommand)]
enum Session {
    /// List the sessions of accounts, and the requests that run for long.
    List,
    /// End a session or request.
    End {
        /// ID in the list.
        id: String,
    },
}

#[derive(Debug, Subcommand)]
enum Cluster {
    /// Create the certificate authority of a new cluster, and a directory for each member and the operator.
    ///
    /// Also creates secrets.key and the configurations. The certificates never expire. No existing file is replaced.
    Init {
        /// Created if missing. Keep it safe: authority.key can create certificates for any role in the cluster.
        directory: PathBuf,
        /// Members as ID@HOST:PORT, separated by commas, such as 1@10.0.0.1:8090.
        #[arg(long, value_name = "LIST", value_delimiter = ',', required = true)]
        members: Vec<String>,
        /// Name of the cluster.
        #[arg(long, value_name = "NAME", default_value = "filegrid")]
        cluster: String,
    },
    /// Create another certificate with the authority of `cluster init`.
    #[command(subcommand)]
    Certificate(Certificate),
    /// Show the leader, the state of each member, and the positions of the nodes' logs.
    Status,
    /// Show the cluster version, and the protocol level of each member and node.
    ///
    /// Also works on a single server.
    Version,
    /// Complete an upgrade: allow all features of this release, and end the possibility to roll back.
    RaiseVersion,
    /// Keep copies of all files on several nodes from now on.
    EnableGroups,
    /// Show the moves that put copies into different zones, and even out replicas and associations.
    Rebalance(Rebalance),
    /// Change a setting of the groups.
    #[command(subcommand)]
    Set(ClusterSetting),
    /// List changes of nodes that the cluster has rejected, with the reasons.
    ///
    /// The list contains the first 1,000 rejected changes of each write-ahead log.
    Rejected,
    /// Add a running member, and make it a voter once it has caught up.
    Add {
        /// Member ID.
        id: u64,
        /// Host and port for connections of other members.
        address: String,
    },
    /// Remove a member.
    Remove {
        /// Member ID.
        id: u64,
    },
    /// Take the vote from a member. Of two members only one should vote.
    Demote {
        /// Member ID.
        id: u64,
    },
    /// Transfer leadership to another member.
    Transfer {
        /// Member ID.
        id: u64,
    },
}

#[derive(Debug, Subcommand)]
enum Certificate {
    /// Create a certificate for a member.
    Member {
        /// Directory of the authority, created by `cluster init`.
        directory: PathBuf,
        /// Member ID.
        id: u64,
        /// Host and port for connections of other members; if given, a configuration is created too.
        address: Option<String>,
    },
    /// Create a certificate for a storage node.
    Node {
        /// Directory of the authority, created by `cluster init`.
        directory: PathBuf,
        /// Node ID, 16 hexadecimal digits [default: random].
        /// For a node that has run, the first part of its change IDs.
        id: Option<String>,
        /// IP address for connections of clients and other nodes.
        #[arg(long, value_name = "IP")]
        address: Option<IpAddr>,
    },
}

impl Cli {
    /// Runs the command.
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub fn run(&self) -> Result<CommandOutput, String> {
        let node_or_members = || AdminClient::of_node_or_members(self.config.as_deref());
        match &self.topic {
            Topic::Status => status::show(&self.admin_client()?),
            Topic::Setup(association) => self.admin_client()?.issue_setup_url(association.name()),
            Topic::Cluster(command) => self.cluster(command),
            Topic::Backup { file } => self.with_client(async |operator| operator.backup(file).await),
            Topic::Protect(options) => options.run(&self.admin_client()?),
            Topic::Backups => self.admin_client()?.show_backups(),
            Topic::Reclaim => self.admin_client()?.reclaim(),
            Topic::Verify { file } => backup::verify(file),
            Topic::Restore { file, data, members } => backup::restore(file, data, members),
            Topic::Fsck { node, wait } => {
                let patience = Duration::from_secs(*wait);
                self.with_client(async |operator| operator.fsck(node, patience).await)
            }
            Topic::Node(command) => command.run(self),
            Topic::Group(command) => self.with_client(async |operator| command.run(operator).await),
            Topic::Lost => node_or_members()?.list_lost(),
            Topic::Disk => self.admin_client()?.show_disks(),
            Topic::ConfirmClock => self.admin_client()?.confirm_clock(),
            Topic::ConfirmRegistry => self.admin_client()?.confirm_registry(),
            Topic::Association(command) => association::run(self, &node_or_members()?, command),
            Topic::ApiUser(command) => api_user::run(&node_or_members()?, command),
            Topic::Account(command) => command.run(&node_or_members()?),
            Topic::Bin(command) => command.run(&self.admin_client()?),
            Topic::Apply(options) => options.run(self.config.as_deref()),
            Topic::Push(options) => options.run(self),
            Topic::Pull(options) => options.run(self),
            Topic::SecretsKey(command) => command.run(&self.admin_client()?),
            Topic::Import(command) => command.run(&self.admin_client()?, self),
            Topic::Webhook(command) => webhook(&self.admin_client()?, command),
            Topic::Mirror(Mirror::List) => self.admin_client()?.list_mirrors(),
            Topic::Mirror(Mirror::Show { id }) => self.admin_client()?.show_mirror(*id),
            Topic::Mirror(Mirror::Refresh(options)) => options.run(self.config.as_deref()),
            Topic::Key(Key::List) => self.admin_client()?.list_pgp_keys(),
            Topic::Session(Session::List) => self.admin_client()?.list_sessions(),
            Topic::Session(Session::End { id }) => self.admin_client()?.end_session(id),
            Topic::History(command) => command.run(&self.admin_client()?, self.json),
            Topic::Jobs => overview::list_jobs(&self.admin_client()?),
            Topic::Traffic(command) => command.run(&self.admin_client()?),
            Topic::Expectation(Expectation::List) => self.admin_client()?.list_expectations(),
            Topic::Flow(Flow::List) => self.admin_client()?.list_flows(),
            Topic::Failures => self.admin_client()?.list_failures(),
            Topic::Operator(command) => command.run(&self.admin_client()?),
        }
    }

    /// Creates the client for the operator's API of the configured node.
    fn admin_client(&self) -> Result<AdminClient, String> {
        AdminClient::of_node(self.config.as_deref())
    }

    fn cluster(&self, command: &Cluster) -> Result<CommandOutput, String> {
        let has_members = || settings::has_credentials(self.config.as_deref(), variables());
        match command {
            Cluster::Init {
                directory,
                members,
                cluster,
            } => init::init(directory, members, cluster),
            Cluster::Certificate(Certificate::Member {
                directory,
                id,
                address,
            }) => init::member(
                &AuthorityDirectory::open(directory)?,
                directory,
                *id,
                address.as_deref(),
            ),
            Cluster::Certificate(Certificate::Node {
                directory,
                id,
                address,
            }) => {
                let id = match id {
                    Some(id) => node_id(id)?,
                    None => format!("{:016x}", credentials::random_node()?),
                };
                init::node(&AuthorityDirectory::open(directory)?, directory, &id, *address)
            }
            Cluster::Version if !has_members()? => self.admin_client()?.show_version(),
            Cluster::Version => self.with_client(async |operator| operator.show_version().await),
            Cluster::RaiseVersion if !has_members()? => self.admin_client()?.raise_version(),
            Cluster::RaiseVersion => self.with_client(async |operator| operator.raise_version().await),
            Cluster::EnableGroups => self.with_client(async |operator| operator.enable_groups().await),
            Cluster::Rebalance(options) => options.run(self),
            Cluster::Set(setting) => self.with_client(async |operator| setting.run(operator).await),
            Cluster::Rejected => self.with_client(async |operator| operator.rejected().await),
            Cluster::Status => self.with_client(async |operator| operator.status().await),
            Cluster::Add { id, address } => {
                self.with_client(async |operator| operator.add(*id, address).await)
            }
            Cluster::Remove { id } => self.with_client(async |operator| operator.remove(*id).await),
            Cluster::Demote { id } => self.with_client(async |operator| operator.demote(*id).await),
            Cluster::Transfer { id } => self.with_client(async |operator| operator.transfer(*id).await),
        }
    }

    /// Runs a request to the metadata cluster with the configured client.
    fn with_client<T>(
        &self,
        request: impl AsyncFnOnce(&OperatorClient) -> Result<T, String>,
    ) -> Result<T, String> {
        if !settings::has_credentials(self.config.as_deref(), variables())? {
            let instead = match self.topic {
                Topic::Backup { .. } => "`filegridctl protect` backs it up to a bucket",
                _ => "`filegridctl status` shows its state",
            };
            return Err(format!(
                "this command needs a cluster. If you have a single server, {instead}. In a cluster, pass the \
                 operator's --config, which sets tls_authority, tls_certificate and tls_key, or secret_file"
            ));
        }
        let settings = settings::load(self.config.as_deref(), variables())?;
        new_runtime()?.block_on(async { request(&OperatorClient::connect(settings).await).await })
    }
}

fn webhook(client: &AdminClient, command: &Webhook) -> Result<CommandOutput, String> {
    match command {
        Webhook::List => client.list_webhooks(),
        Webhook::Show { id, state } => client.show_webhook(*id, state.as_deref()),
        Webhook::Retry { id, delivery } => client.retry_delivery(*id, delivery),
    }
}

/// Parses a node ID as a number, as in the registry.
fn node_number(text: &str) -> Result<u64, String> {
    parse_node(&node_id(text)?)
}

/// Checks a node ID and returns it in lower case, as in certificates.
fn node_id(text: &str) -> Result<String, String> {
    let is_id = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let wrong =
        || format!("{text} is not a node ID; expected 16 hexadecimal digits, for example 00c0ffee00c0ffee");
    is_id.then(|| text.to_ascii_lowercase()).ok_or_else(wrong)
}
