//! Stores the refused logins of targets, and logs in after a repair if no other job does.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, ResourceKind};
use filegrid_jobs::{Job, JobHealth, JobKey, JobKind, Signal, Supervisor, rows};
use filegrid_store::{Consumer, EventLog};
use filegrid_targets::{LoginRecord, Targets};
use tokio::time::{sleep, timeout};

use crate::context::LifecycleContext;

/// Delay of the login after a repair. A form that saves and then tests a target so causes one login.
const TRY_DELAY: Duration = Duration::from_secs(1);
/// Interval of further logins while the server neither accepts nor refuses them.
const RETRY_INTERVAL: Duration = Duration::from_secs(300);
/// Time that a stop waits for a running login. Servers answer a wrong password slowly.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Kind of job, with one job for each target that an association owns or uses.
pub(crate) struct LoginKeeper {
    context: LifecycleContext,
    /// The targets read these rows for as long as this reference exists.
    rows: Arc<EventLog>,
}

impl LoginKeeper {
    pub(crate) fn supervisor(context: &LifecycleContext) -> Arc<Supervisor<Self>> {
        let rows = Arc::new(context.events.clone());
        context.targets.set_rows(&rows);
        context.supervise(Self {
            context: context.clone(),
            rows,
        })
    }

    async fn store(&self, key: JobKey, record: &LoginRecord) -> Result<(), Error> {
        let JobKey { association, id } = key;
        if *record != LoginRecord::default() && *record != LoginRecord::read(&self.rows, association, id) {
            let row = (LoginRecord::row(association, id), Some(rows::encode(record)?));
            self.rows.write(association, vec![row]).await?;
        }
        Ok(())
    }
}

/// Logs in while the target has a fault but is not stopped. Never returns.
async fn try_logins(targets: &Targets, key: JobKey) {
    let is_due = || {
        targets
            .fault(key.association, key.id)
            .is_some_and(|fault| !fault.is_stopped)
    };
    if is_due() {
        sleep(TRY_DELAY).await;
    }
    while is_due() {
        Box::pin(targets.try_login(key.association, key.id)).await;
        sleep(RETRY_INTERVAL).await;
    }
    pending::<()>().await;
}

impl JobKind for LoginKeeper {
    const NAME: &'static str = "target";
    const CLEANS_AT_START: bool = false;

    /// Revision of the target.
    type Settings = u64;
    type Request = ();
    type Status = ();

    fn keys(registry: &Registry) -> impl Iterator<Item = JobKey> {
        let mut keys = Vec::new();
        for resource in registry
            .resources()
            .filter(|resource| !resource.association.is_nil())
        {
            let association = resource.association;
            let own = (resource.kind == ResourceKind::Target).then_some(resource.id);
            let ids = resource.uses.iter().copied().chain(own);
            keys.extend(ids.map(|id| JobKey { association, id }));
        }
        keys.into_iter()
    }

    fn settings(registry: &Registry, key: JobKey) -> Option<u64> {
        let resource = registry.usable_resource(key.association, key.id)?;
        (resource.kind == ResourceKind::Target).then_some(resource.revision)
    }

    /// [`Targets::fault`] reports a refusal.
    fn health(_: &Supervisor<Self>, _: JobKey) -> Result<JobHealth, Error> {
        Ok(JobHealth::default())
    }

    async fn run(supervisor: &Supervisor<Self>, job: &Arc<Job<Self>>, _: u64) -> Result<(), Error> {
        let (keeper, key) = (&supervisor.kind, job.key);
        let targets = &keeper.context.targets;
        let Some(mut records) = targets.watch_logins(key.association, key.id) else {
            job.next_signal().await;
            return Ok(());
        };
        loop {
            let record = records.borrow_and_update().clone();
            keeper.store(key, &record).await?;
            tokio::select! {
                biased;
                Ok(()) = records.changed() => {}
                signal = job.next_signal() => match signal {
                    Signal::Stop => break,
                    _ => return Ok(()),
                },
                () = try_logins(targets, key) => {}
            }
        }
        // The next start would repeat a login whose refusal is not stored.
        let _ = timeout(STOP_TIMEOUT, targets.wait_for_login(key.association, key.id)).await;
        let record = records.borrow().clone();
        keeper.store(key, &record).await
    }

    /// Removes the records of deleted targets. The supervisor would take those of the operator for deleted.
    async fn clean(&self) -> Result<(), Error> {
        let keys = rows::stored_keys(self.rows.view().as_ref(), Consumer::Target)?;
        for key in keys {
            let is_deleted = Self::settings(&self.context.registrar.current(), key).is_none();
            if is_deleted && !self.rows.is_closed(key.association) {
                rows::remove_rows(&self.rows, Consumer::Target, key).await?;
            }
        }
        Ok(())
    }
}
