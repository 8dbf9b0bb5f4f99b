//! Builds the clients of each kind of target.

use std::sync::Arc;

use filegrid_base::clock;
use filegrid_base::rate_limit::RateLimit;
use object_store::ObjectStore;
use object_store::multipart::MultipartStore;
use object_store::path::Path;

use crate::admission::{Admission, AdmittingStore};
use crate::bucket::BucketStore;
use crate::bucket::conditional::ConditionalStore;
use crate::bucket::http_client::ObjectClient;
use crate::error::TargetError;
use crate::filesystem::{Directory, FileStore, FileSystem};
use crate::ftp_client::FtpFiles;
use crate::open_target::OpenContext;
use crate::partner::{FilePartner, FileServer, GatedPartner, ObjectPartner, Partner};
use crate::settings::{TargetCredentials, TargetKind, TargetSettings};
use crate::sftp_client::{RemoteFiles, SeenHostKey, SftpConnection};

/// Interfaces to the contents of a target.
pub(super) struct Stores {
    pub(super) objects: Arc<dyn ObjectStore>,
    pub(super) parts: Arc<dyn MultipartStore>,
    pub(super) bucket: Option<Arc<BucketStore>>,
    pub(super) conditional: Option<ConditionalStore>,
    pub(super) partner: Arc<dyn Partner>,
    /// Host key of the SFTP server, after it was connected.
    pub(super) host_key: SeenHostKey,
}

impl Stores {
    /// Builds the clients of a target. Connects to nothing.
    pub(super) fn open(
        settings: &TargetSettings,
        credentials: &TargetCredentials,
        prefix: &Path,
        context: &OpenContext<'_>,
    ) -> Result<Self, TargetError> {
        let gate = &context.gate;
        let connector = context.connector.clone();
        let limit = settings
            .max_bytes_per_second
            .map(|limit| Arc::new(RateLimit::new(limit, clock::monotonic())));
        Ok(match &settings.kind {
            TargetKind::S3(_) | TargetKind::Azure(_) | TargetKind::Gcs(_) => {
                let client = ObjectClient::new(connector, limit);
                let mut stores = Self::of_bucket(settings, credentials, prefix, &client)?;
                stores.partner = GatedPartner::wrap(stores.partner, gate);
                stores
            }
            TargetKind::Sftp(target) => {
                let connection =
                    SftpConnection::new(target.clone(), credentials.clone(), connector, gate.clone());
                let host_key = Arc::clone(&connection.seen);
                let files = RemoteFiles {
                    connection: Arc::new(connection),
                    root: target.path.clone(),
                    limit: limit.clone(),
                };
                Self {
                    host_key,
                    ..Self::of_files(files, prefix, limit)
                }
            }
            TargetKind::Ftp(target) => {
                let password = credentials.password.clone().unwrap_or_default();
                let files = FtpFiles::new(target.clone(), password, connector, gate.clone());
                Self::without_objects(Arc::new(FilePartner::new(files, prefix.as_ref(), limit)))
            }
            TargetKind::Directory(target) => {
                let files = Directory::open(&target.path, context.directories, limit.clone())?;
                Self::of_files(files, prefix, limit)
            }
        })
    }

    fn of_files<F>(files: F, prefix: &Path, limit: Option<Arc<RateLimit>>) -> Self
    where
        F: FileSystem + FileServer + Clone,
    {
        let store = Arc::new(FileStore::new(files.clone(), prefix));
        Self {
            objects: store.clone(),
            parts: store,
            bucket: None,
            host_key: SeenHostKey::default(),
            conditional: None,
            partner: Arc::new(FilePartner::new(files, prefix.as_ref(), limit)),
        }
    }

    fn without_objects(partner: Arc<dyn Partner>) -> Self {
        let refusal = TargetError::of_target("only flows can use an FTP server");
        let store = Arc::new(AdmittingStore {
            objects: Err(refusal.clone()),
            parts: Err(refusal.clone()),
            admission: Admission::Refused(refusal),
        });
        Self {
            objects: store.clone(),
            parts: store,
            bucket: None,
            host_key: SeenHostKey::default(),
            conditional: None,
            partner,
        }
    }

    fn of_bucket(
        settings: &TargetSettings,
        credentials: &TargetCredentials,
        prefix: &Path,
        client: &ObjectClient,
    ) -> Result<Self, TargetError> {
        let open = |client| BucketStore::open(settings, credentials, prefix, client);
        let (store, writer) = (open(client.clone())?, open(client.without_retries())?);
        let sends_conditions =
            !matches!(&settings.kind, TargetKind::S3(target) if !target.conditional_writes);
        Ok(Self {
            objects: store.clone(),
            parts: store.clone(),
            partner: Arc::new(ObjectPartner::new(
                Arc::clone(&store),
                Arc::clone(&writer),
                sends_conditions,
            )),
            conditional: Some(ConditionalStore::new(
                Arc::clone(&store),
                writer,
                sends_conditions,
            )),
            bucket: Some(store),
            host_key: SeenHostKey::default(),
        })
    }
}
