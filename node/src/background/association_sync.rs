//! Follows the registry, where associations are created and deleted on any node.
//!
//! The home node of an association creates its root, and deletes its files before the registry forgets it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::RegistryWriter;
use filegrid_base::error::Error;
use filegrid_cluster::metadata::MetadataClient;
use filegrid_common::registry::{Registry, RegistryCommand, RegistryPosition};
use filegrid_store::{Committer, Submission};
use filegrid_tree::{AssociationId, Command, Protocol, TreePath};

use super::{Committers, Job};
use crate::limits::ASSOCIATION_SYNC_INTERVAL_MS;

/// Creates and deletes the associations of a shard's logs.
pub(crate) struct AssociationSync {
    committers: Committers,
    cluster: Arc<MetadataClient>,
    registrar: Arc<RegistryWriter>,
    /// Associations whose root exists.
    rooted: BTreeSet<AssociationId>,
    /// Position of the registry that was completely processed.
    done: Option<RegistryPosition>,
}

impl AssociationSync {
    pub(crate) fn new(
        committers: Committers,
        cluster: Arc<MetadataClient>,
        registrar: Arc<RegistryWriter>,
    ) -> Self {
        Self {
            committers,
            cluster,
            registrar,
            rooted: BTreeSet::new(),
            done: None,
        }
    }

    async fn process(&mut self, registry: &Registry) -> Result<(), Error> {
        let node = self.cluster.node();
        self.rooted
            .retain(|key| registry.association_state(*key).is_some());
        let associations = registry.associations().map(|state| state.association());
        for association in associations.filter(|one| one.home.is_some_and(|home| home.node == node)) {
            let key = association.key;
            let mut committers = self.committers.iter();
            let Some((log, committer)) = committers.find(|(_, one)| one.owns(key)) else {
                continue;
            };
            if association.retired {
                self.delete(key, *log, committer).await?;
            } else if !self.rooted.contains(&key) {
                committer.ensure_root(key).await?;
                self.rooted.insert(key);
            }
        }
        Ok(())
    }

    /// Deletes the files of an association, then the association.
    ///
    /// After a failure in between the registry still has it, and the next run continues.
    async fn delete(&self, key: AssociationId, log: u8, committer: &Committer) -> Result<(), Error> {
        let (paths, root) = (vec![TreePath::root()], TreePath::root());
        let delete = Command::Delete { paths, root };
        let submission = Submission::new(key, Protocol::Api, delete);
        committer.commit(submission, Vec::new()).await?;
        // The cluster rejects changes of an association that it does not know.
        self.cluster.catch_up(log).await?;
        committer.remove_all_events(key).await?;
        let is_deleted = |association: AssociationId, _: i64| association == key;
        while committer.end_upload_resources(&is_deleted).await? {}
        match self
            .registrar
            .submit(RegistryCommand::DeleteAssociation { key })
            .await
        {
            Ok(_) | Err(Error::NotFound(_)) => {}
            Err(error) => return Err(error),
        }
        tracing::info!(association = %key, "deleted an association with its files");
        Ok(())
    }
}

impl Job for AssociationSync {
    const NAME: &'static str = "association sync";

    fn pause(&self) -> Duration {
        Duration::from_millis(ASSOCIATION_SYNC_INTERVAL_MS)
    }

    async fn run(&mut self) -> Result<(), Error> {
        let registry = self.registrar.current();
        let position = Some(registry.position());
        if self.done != position {
            self.process(&registry).await?;
            self.done = position;
        }
        Ok(())
    }
}
