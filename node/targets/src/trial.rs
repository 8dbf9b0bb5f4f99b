//! Test of a target for users: writes, reads, lists and deletes an object, or only lists.

use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::Resource;
use filegrid_tree::AssociationId;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{Attribute, Attributes, ObjectStoreExt as _, PutOptions};
use serde::Serialize;
use tokio::time::timeout;
use uuid::Uuid;

use crate::partner::ListingBudget;
use crate::{
    ErrorCause, HonouredConditions, OpenTarget, Partner, PartnerError, PartnerWrite, TargetError, TargetKind,
    Targets,
};

/// Content of the object.
const CONTENT: &str = "filegrid writes this object to test the storage target, and deletes it.\n";
/// Metadata of the object. A proxy may remove such.
const ATTRIBUTE: &str = "filegrid-test";
/// Timeout of a test, with all its requests and their repetitions.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout of the conditional requests that follow a successful test.
const CONDITIONS_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout of the look-up of a host, for which a form waits.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Result of a test.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TargetTest {
    /// Duration in milliseconds.
    pub duration_ms: u64,
    /// Reason why the target cannot be used; `None` if it works.
    pub error: Option<String>,
    /// Public key of an SFTP server, for the setting `hostKey`.
    pub host_key: Option<String>,
    /// Conditions that an object store honours; `None` if they could not be tried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conditions: Option<HonouredConditions>,
}

impl Targets {
    /// Returns the result of the last test of a target with its present settings, since the start.
    #[must_use]
    pub fn last_test(&self, target: &Resource) -> Option<crate::LastTest> {
        let (revision, result) = self.tests.lock().get(&target.id).cloned()?;
        (revision == target.revision).then_some(result)
    }

    /// Returns true if `target_networks` keeps associations from a host. An unknown name counts as allowed.
    ///
    /// # Errors
    ///
    /// Those of [`Self::test`].
    pub async fn forbids(self: &Arc<Self>, association: AssociationId, host: String) -> Result<bool, Error> {
        let running = RunningTest::begin(self, association)?;
        let connector = self.connector.for_customer();
        self.run(async move {
            let _running = running;
            timeout(LOOKUP_TIMEOUT, connector.forbids(&host))
                .await
                .unwrap_or(false)
        })
        .await
    }

    /// Logs in at an enabled target, if that is permitted. [`Targets::fault`] shows the outcome.
    pub async fn try_login(&self, association: AssociationId, id: Uuid) {
        let Ok(target) = self.open(association, id) else {
            return;
        };
        let Ok(partner) = target.partner() else { return };
        let has_succeeded = if partner.is_object_store() {
            try_listing(&*partner).await.is_ok()
        } else {
            // Servers report their logins to the gate. A directory has none, but may have replaced a server.
            partner.connect().await.is_ok() && matches!(target.settings.kind, TargetKind::Directory(_))
        };
        if has_succeeded {
            target.gate.note_success();
        }
    }

    /// Tests a target with the rights of an association. The nil association is the operator.
    ///
    /// Without `may_write` the test only lists, since a partner might process any file.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyRequests`] during another test of the association, [`Error::Unavailable`] while the node starts.
    pub async fn test(
        self: &Arc<Self>,
        association: AssociationId,
        resource: Arc<Resource>,
        may_write: bool,
    ) -> Result<TargetTest, Error> {
        let running = RunningTest::begin(self, association)?;
        let begun = clock::monotonic();
        let (targets, tested) = (Arc::clone(self), Arc::clone(&resource));
        let test = self.run(async move {
            // The test goes on if the client leaves.
            let _running = running;
            let target = match targets.open_resource(association, &resource) {
                Ok(target) => target,
                Err(error) => return (Some(error.text), None, None),
            };
            target.gate.set_tested(true);
            let result = timeout(TIMEOUT, try_target(&target, may_write)).await;
            target.gate.set_tested(false);
            let result = result.unwrap_or_else(|_| Err("the target does not respond in time".to_owned()));
            if result.is_ok() && target.has_metadata() {
                target.gate.note_success();
            }
            let conditions = match &target.conditional {
                Some(store) if may_write && result.is_ok() && target.guarded().is_ok() => {
                    timeout(CONDITIONS_TIMEOUT, store.try_conditions())
                        .await
                        .ok()
                        .and_then(Result::ok)
                }
                _ => None,
            };
            let host_key = target.host_key.lock();
            (result.err(), host_key.clone(), conditions)
        });
        let (error, host_key, conditions) = test.await?;
        if tested.association == association {
            let (registry, mut tests) = (self.registry.current(), self.tests.lock());
            let targets: std::collections::HashSet<_> =
                registry.resources().map(|resource| resource.id).collect();
            tests.retain(|id, _| targets.contains(id));
            tests.insert(tested.id, (tested.revision, (clock::now_ms(), error.clone())));
        }
        Ok(TargetTest {
            duration_ms: u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX),
            error,
            host_key,
            conditions,
        })
    }
}

/// Mark of a running test. Each association may have one: more could scan networks quickly.
struct RunningTest {
    targets: Arc<Targets>,
    association: AssociationId,
}

impl RunningTest {
    fn begin(targets: &Arc<Targets>, association: AssociationId) -> Result<Self, Error> {
        let mut testing = targets.testing.lock();
        if !testing.insert(association) {
            return Err(Error::TooManyRequests {
                detail: "another target is being tested: try again when that is done".to_owned(),
                retry_after: Duration::from_secs(1),
            });
        }
        Ok(Self {
            targets: Arc::clone(targets),
            association,
        })
    }
}

impl Drop for RunningTest {
    fn drop(&mut self) {
        let mut testing = self.targets.testing.lock();
        testing.remove(&self.association);
    }
}

/// Returns the first failure in words.
async fn try_target(target: &OpenTarget, may_write: bool) -> Result<(), String> {
    if !may_write {
        // A passive node may list too.
        let partner = target.partner.as_ref();
        return try_listing(&**partner.ok_or_else(|| TargetError::unsupported().text)?).await;
    }
    if let TargetKind::Ftp(_) = target.settings.kind {
        let partner = target.partner().map_err(|error| error.text)?;
        try_file(&*partner).await?;
        return try_listing(&*partner).await;
    }
    try_requests(target).await
}

/// Lists up to the first entry.
async fn try_listing(partner: &dyn Partner) -> Result<(), String> {
    match partner.list("", &|_| true, 0).await {
        // The first upload creates the directory of the prefix.
        Ok(_) | Err(PartnerError::Missing) => Ok(()),
        Err(PartnerError::NotDone(error)) if error == ListingBudget::too_many(0) => Ok(()),
        Err(error) => Err(format!("cannot list the directory: {error}")),
    }
}

/// Writes, reads and deletes a file.
async fn try_file(partner: &dyn Partner) -> Result<(), String> {
    let path = format!("filegrid-test-{}.txt", Uuid::new_v4().simple());
    let write = PartnerWrite {
        path: &path,
        size: CONTENT.len() as u64,
        content: stream::iter([Ok(CONTENT.into())]).boxed(),
        job: "",
        may_replace: false,
    };
    let written = async {
        partner.create_directories("").await?;
        partner.write(write).await
    };
    written
        .await
        .map_err(|error| format!("cannot write a file: {error}"))?;
    let read = async {
        let (mut chunks, mut bytes) = (partner.read(&path).await?, Vec::new());
        while bytes.len() <= CONTENT.len()
            && let Some(chunk) = chunks.try_next().await?
        {
            bytes.extend_from_slice(&chunk);
        }
        Ok::<_, PartnerError>(bytes)
    };
    let read = read.await;
    let deleted = partner.remove(&path).await;
    if read.map_err(|error| format!("cannot read a file: {error}"))? != CONTENT.as_bytes() {
        return Err("the target returns another content than was written".to_owned());
    }
    deleted.map_err(|error| format!("cannot delete a file: {error}"))
}

/// Writes, reads, lists and deletes an object.
async fn try_requests(target: &OpenTarget) -> Result<(), String> {
    // A directory of its own keeps the listing short.
    let directory = Path::from(format!("filegrid-test-{}", Uuid::new_v4().simple()));
    let object = directory.clone().join("object.txt");
    let attributes = [(Attribute::Metadata(ATTRIBUTE.into()), "1")];
    let options = PutOptions {
        attributes: Attributes::from_iter(attributes),
        ..PutOptions::default()
    };
    let written = target.unfenced.put_opts(&object, CONTENT.into(), options).await;
    written.map_err(|error| match error {
        object_store::Error::NotFound { .. } => {
            "cannot write an object: the store does not find the bucket; check endpoint and bucket".to_owned()
        }
        error => failed("write", error),
    })?;
    let checked = check_object(target, &directory, &object).await;
    let deleted = target.unfenced.delete(&object).await;
    checked?;
    deleted.map_err(|error| failed("delete", error))
}

/// Returns the beginning of an object's content, and true if it has its metadata.
async fn read_object(target: &OpenTarget, object: &Path) -> object_store::Result<(Vec<u8>, bool)> {
    let found = target.store.get(object).await?;
    let metadata = found.attributes.get(&Attribute::Metadata(ATTRIBUTE.into()));
    let has_metadata = metadata.is_some();
    // `GetResult::bytes` would reserve memory for any length that a customer's server claims.
    let (mut chunks, mut bytes) = (found.into_stream(), Vec::new());
    while bytes.len() <= CONTENT.len()
        && let Some(chunk) = chunks.next().await
    {
        bytes.extend_from_slice(&chunk?);
    }
    Ok((bytes, has_metadata))
}

async fn check_object(target: &OpenTarget, directory: &Path, object: &Path) -> Result<(), String> {
    let read = read_object(target, object).await;
    match read.map_err(TargetError::from) {
        Ok((bytes, _)) if bytes != CONTENT.as_bytes() => {
            return Err("the target returns another content than was written".to_owned());
        }
        Ok((_, has_metadata)) if !has_metadata && target.has_metadata() => {
            return Err("the target loses the metadata of objects".to_owned());
        }
        Ok(_) => {}
        // A new object in a cold storage class is not readable at once.
        Err(error) if error.cause == ErrorCause::Cold => {}
        Err(error) => return Err(format!("cannot read an object: {error}")),
    }
    let mut listed = target.store.list(Some(directory));
    match listed.next().await {
        Some(Ok(found)) if found.location == *object => Ok(()),
        Some(Err(error)) => Err(failed("list", error)),
        _ => Err("the target does not list an object that was just written".to_owned()),
    }
}

fn failed(action: &str, error: object_store::Error) -> String {
    format!("cannot {action} an object: {}", TargetError::from(error))
}
