//! Reads and writes objects at storage targets: object stores, SFTP servers and directories.
//!
//! It must not know why an object is written: `lifecycle` decides that.
//!
//! The crate `object_store` makes the requests to S3, Azure and Google. Its trait is also that of the other kinds, so
//! callers do not distinguish them.
//!
//! | module | contents |
//! |---|---|
//! | `settings`, `place` | settings and credentials of users, with their checks; the objects that they name |
//! | `kept_past` | the days that a protecting target keeps |
//! | `open_target`, `reader`, `trial` | a target ready for requests; reading archived files; the test for users |
//! | `stores` | builds the clients of each kind of target |
//! | `bucket` | S3, Azure and Google: HTTP client, lists, and the requests that `object_store` does not make |
//! | `key_rules` | keys that a kind of target would change |
//! | `guarded` | the conditional requests that a bucket mirror needs |
//! | `filesystem`, `sftp_client` | objects as files, in a directory or at an SFTP server |
//! | `ftp_client` | files at an FTP server, only for flows |
//! | `partner` | the same targets as flows use them: files with their own names, and no repeated request |
//! | `login_gate` | the stop of a target after a refused login |
//! | `upload_rate` | the limit of the bandwidth |
//! | `fence` | claims at buckets, by which a restored server stops the installation that it replaces |
//! | `admission` | the check before each change: by the fence, or the refusal on a passive node |
//! | `error` | failures in words for people |
//!
//! `object_store` is tested against the real services. `opendal` knows more services than needed, and changes faster.

mod admission;
mod bucket;
mod error;
mod fence;
mod filesystem;
mod ftp_client;
mod guarded;
mod kept_past;
mod key_rules;
mod login_gate;
mod open_target;
mod partner;
mod place;
mod reader;
mod settings;
mod sftp_client;
#[cfg(feature = "simulation")]
mod simulated;
mod stores;
mod trial;
mod upload_rate;

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use filegrid_auth::{RegistryCache, SecretBox, resource_context, stopped_reason};
use filegrid_base::error::Error;
use filegrid_base::limits::DRAIN_RETRY_S;
use filegrid_common::registry::{Resource, ResourceKind, Scope};
use filegrid_common::tasks;
use filegrid_outbound::{AllowedNetworks, Connector, HttpProxy};
use filegrid_store::EventLog;
use filegrid_tree::AssociationId;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use uuid::Uuid;

use self::admission::Admission;
use self::fence::Fence;
use self::login_gate::{LoginGate, TargetLogins};
use self::open_target::OpenContext;

pub use self::bucket::condition_probe::HonouredConditions;
pub use self::error::{ErrorCause, ErrorEffect, ErrorScope, TargetError};
pub use self::guarded::{BucketAbilities, GuardedBucket, ListedPage};
pub use self::login_gate::{LoginRecord, TargetFault};
pub use self::open_target::OpenTarget;
pub use self::partner::{ByteStream, Partner, PartnerError, PartnerFile, PartnerListing, PartnerWrite};
pub use self::place::{INTERNAL_DIRECTORY, ObjectPlace, is_internal};
pub use self::reader::{FileAccess, TargetReader};
pub use self::settings::{
    AzureTarget, DirectoryTarget, FtpTarget, FtpTls, GcsTarget, S3Target, SftpTarget, TargetCredentials,
    TargetKind, TargetSettings, UploadChecksum,
};
#[cfg(feature = "simulation")]
pub use self::simulated::{SimulatedStore, refusal, simulate_partners, simulate_stores};
pub use self::trial::TargetTest;

/// Metadata with the modification time of a file in Unix milliseconds.
///
/// Files at SFTP servers and in directories get this time.
pub const MTIME_ATTRIBUTE: &str = "filegrid-mtime";

/// Length of all parts but the last one, an extension of the options for an upload in parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartSize(pub u64);

/// Settings of the node for all targets.
pub struct TargetOptions {
    /// Registry with the targets.
    pub registry: Arc<RegistryCache>,
    /// Decrypts their credentials.
    pub secrets: Arc<SecretBox>,
    /// Private networks that targets of associations may use. Those of the operator may use all.
    pub networks: AllowedNetworks,
    /// Proxy for all connections.
    pub proxy: Option<HttpProxy>,
    /// File with further certificate authorities.
    pub ca: Option<PathBuf>,
    /// Directories of the node that targets of the operator may use.
    pub directories: Vec<PathBuf>,
    /// True if nothing at any target may be changed.
    pub is_read_only: bool,
}

/// Storage targets of the operator and of all associations.
pub struct Targets {
    registry: Arc<RegistryCache>,
    secrets: Arc<SecretBox>,
    /// Connects to the targets of associations.
    connector: Connector,
    /// Connects to the targets of the operator.
    operators_connector: Connector,
    directories: Vec<PathBuf>,
    is_read_only: bool,
    /// Runtime of the thread that does the work.
    runtime: OnceLock<Handle>,
    open: Mutex<HashMap<TargetKey, CachedTarget>>,
    /// State of the logins, by the owner and the ID of the target.
    logins: Mutex<HashMap<TargetKey, Arc<TargetLogins>>>,
    /// Rows in which that state is stored.
    rows: OnceLock<Weak<EventLog>>,
    /// Associations with a running test.
    testing: Mutex<HashSet<AssociationId>>,
    /// Result of the last test of each target, with the revision that was tested.
    tests: Mutex<HashMap<Uuid, (u64, LastTest)>>,
    fence: Mutex<Fence>,
    /// Lets open targets reach the fence.
    this: Weak<Self>,
}

/// Association that uses a target, and the ID of the target.
type TargetKey = (AssociationId, Uuid);

struct CachedTarget {
    /// Revision of the settings.
    revision: u64,
    target: Arc<OpenTarget>,
}

/// Time of a test in Unix milliseconds, and the reason of its failure.
pub type LastTest = (i64, Option<String>);

impl Targets {
    /// Prepares the connections. Connects to nothing.
    ///
    /// # Errors
    ///
    /// A message for the operator if the file with authorities cannot be used.
    pub fn new(options: TargetOptions) -> Result<Arc<Self>, String> {
        let connector = Connector::new(options.networks, options.proxy, options.ca.as_deref())
            .map_err(|error| format!("outbound_ca: {error}"))?;
        Ok(Arc::new_cyclic(|this| Self {
            registry: options.registry,
            secrets: options.secrets,
            operators_connector: connector.with_networks(AllowedNetworks::all()),
            connector,
            directories: options.directories,
            is_read_only: options.is_read_only,
            runtime: OnceLock::new(),
            open: Mutex::default(),
            logins: Mutex::default(),
            rows: OnceLock::new(),
            testing: Mutex::default(),
            tests: Mutex::default(),
            fence: Mutex::default(),
            this: Weak::clone(this),
        }))
    }

    /// Sets the runtime on which tests and reads run. Only the first call has an effect.
    pub fn set_runtime(&self, runtime: Handle) {
        let _ = self.runtime.set(runtime);
    }

    /// Opens a target of an association or of the operator.
    ///
    /// Each association has its own directory in those of the operator, unless the target is reserved for it. The nil
    /// association is the operator, who sees the whole target. The result is cached until the target changes.
    ///
    /// # Errors
    ///
    /// If the target does not exist, is disabled, or has settings that cannot be used.
    pub fn open(&self, association: AssociationId, id: Uuid) -> Result<Arc<OpenTarget>, TargetError> {
        let resource = self.find(association, id)?;
        let reason = stopped_reason(
            &self.registry.current(),
            &(&*resource).into(),
            &[Scope::TargetManage],
        );
        match reason {
            Some(reason) => Err(TargetError::of_target(format!(
                "the target cannot be used: {reason}"
            ))),
            None => self.open_resource(association, &resource),
        }
    }

    /// Works like [`Targets::open`] for reading, which is also possible while the target is disabled.
    ///
    /// # Errors
    ///
    /// If the target does not exist, or has settings that cannot be used.
    pub fn open_to_read(&self, association: AssociationId, id: Uuid) -> Result<Arc<OpenTarget>, TargetError> {
        let resource = self.find(association, id)?;
        self.open_resource(association, &resource)
    }

    /// Opens a target with connections of its own. The registry need not have its settings yet.
    ///
    /// # Errors
    ///
    /// If the settings cannot be used.
    pub fn open_changed(
        &self,
        association: AssociationId,
        resource: &Resource,
    ) -> Result<OpenTarget, TargetError> {
        self.open_with_gate(association, resource, LoginGate::default())
    }

    fn open_with_gate(
        &self,
        association: AssociationId,
        resource: &Resource,
        gate: LoginGate,
    ) -> Result<OpenTarget, TargetError> {
        if !resource.is_usable_by(association) {
            return Err(TargetError::of_target(
                "the target is reserved for another association",
            ));
        }
        let unreadable = |error: serde_json::Error| {
            TargetError::of_target(format!("the settings of the target cannot be read: {error}"))
        };
        let settings = serde_json::from_str(&resource.settings).map_err(unreadable)?;
        let credentials = if resource.sealed.is_empty() {
            TargetCredentials::default()
        } else {
            let json = self
                .secrets
                .unseal(&resource_context(resource.id), &resource.sealed);
            let json = json.map_err(|error| TargetError::of_target(error.to_string()))?;
            serde_json::from_slice(&json).map_err(unreadable)?
        };
        let is_operators = resource.association.is_nil();
        let connector = if is_operators {
            &self.operators_connector
        } else {
            &self.connector
        };
        let context = OpenContext {
            id: resource.id,
            subdirectory: place::subdirectory_of(resource, association),
            is_operators,
            connector: connector.for_customer(),
            directories: &self.directories,
            gate,
        };
        let target = OpenTarget::new(settings, &credentials, &context)?;
        Ok(if self.is_read_only {
            target.into_read_only()
        } else if target.has_metadata() {
            target.with_admission(Admission::Fenced(Weak::clone(&self.this), resource.id))
        } else {
            target
        })
    }

    /// Runs work on the thread of the targets, for a caller on any thread. It goes on if the caller leaves.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] while the node starts or stops.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Error> {
        let unavailable = || Error::Unavailable {
            detail: "this node is starting or stopping".to_owned(),
            retry_after: Duration::from_secs(DRAIN_RETRY_S),
        };
        let runtime = self.runtime.get().ok_or_else(unavailable)?;
        runtime.spawn(tasks::boxed(work)).await.map_err(|_| unavailable())
    }

    /// Opens a target of the operator that is in no registry. `directories` are those that it may use.
    ///
    /// # Errors
    ///
    /// If the settings cannot be used.
    pub fn open_unregistered(
        settings: TargetSettings,
        credentials: &TargetCredentials,
        connector: Connector,
        directories: &[PathBuf],
    ) -> Result<OpenTarget, TargetError> {
        let context = OpenContext {
            id: Uuid::nil(),
            subdirectory: None,
            is_operators: true,
            connector,
            directories,
            gate: LoginGate::default(),
        };
        OpenTarget::new(settings, credentials, &context)
    }

    fn find(&self, association: AssociationId, id: Uuid) -> Result<Arc<Resource>, TargetError> {
        let registry = self.registry.current();
        let resource = registry.usable_resource(association, id);
        let target = resource.filter(|resource| resource.kind == ResourceKind::Target);
        let missing = || TargetError::of_target(format!("the target {id} does not exist"));
        target.cloned().ok_or_else(missing)
    }

    fn open_resource(
        &self,
        association: AssociationId,
        resource: &Resource,
    ) -> Result<Arc<OpenTarget>, TargetError> {
        let (key, revision) = ((association, resource.id), resource.revision);
        let lock = || self.open.lock();
        let find = |open: &HashMap<TargetKey, CachedTarget>| {
            let cached = open.get(&key).filter(|cached| cached.revision == revision);
            cached.map(|cached| Arc::clone(&cached.target))
        };
        if let Some(target) = find(&lock()) {
            return Ok(target);
        }
        // Without the lock, which all shards need: the disk of a directory may not respond.
        let target =
            Arc::new(self.open_with_gate(association, resource, self.gate(association, resource))?);
        let (registry, mut open) = (self.registry.current(), lock());
        // All users of a target share its connections and its limit.
        if let Some(faster) = find(&open) {
            return Ok(faster);
        }
        // Deleted targets must not stay in memory.
        open.retain(|(association, id), _| registry.usable_resource(*association, *id).is_some());
        let cached = CachedTarget {
            revision,
            target: Arc::clone(&target),
        };
        open.insert(key, cached);
        Ok(target)
    }
}
