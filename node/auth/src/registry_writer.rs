//! Changes of the registry, which the metadata cluster decides, and the hashing of new passwords.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::Party;
use filegrid_common::credentials::{self, UserKeys, new_user};
use filegrid_common::registry::{
    Author, Guards, Outcome, Registry, RegistryCommand, Resource, Scopes, stored_creator,
};
use filegrid_tree::AssociationId;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::hash_pool::{HashPool, HashQueue};
use super::registry_cache::RegistryCache;
use super::secret_box::SecretBox;
use super::{ConsoleUser, operator_token, signing_keys};
use crate::limits::{NEW_PASSWORD_THREADS_COUNT, REGISTRY_CHANGES_WAITING_MAX_COUNT};

/// Interface to the metadata cluster, which decides changes of the registry.
pub trait RegistryBackend: Send + Sync {
    /// Submits a change. When this returns, the change is durable and in force on this node.
    ///
    /// # Errors
    ///
    /// If the registry refuses the change; [`Error::Unavailable`] if the cluster cannot decide it now or the
    /// outcome is unknown.
    fn register(&self, command: RegistryCommand) -> BoxFuture<'_, Result<Outcome, Error>>;
}

/// Submits changes of the registry. Shared by all shards.
pub struct RegistryWriter {
    registry: Arc<RegistryCache>,
    backend: Arc<dyn RegistryBackend>,
    secrets: Arc<SecretBox>,
    /// Threads for password hashes.
    ///
    /// They are separate from logins, so that a flood of them cannot delay the change that ends it.
    pool: HashPool,
    /// Resources that this node has submitted, and that the registry may not have yet.
    pending: Mutex<Vec<Arc<Resource>>>,
    /// Known weights by the address of their resource, which the `Weak` keeps from reuse.
    weights: Mutex<HashMap<usize, (Weak<Resource>, usize)>>,
}

/// Entry of [`RegistryWriter::pending`], removed when dropped.
struct PendingResource<'a>(&'a RegistryWriter, Arc<Resource>);

impl Drop for PendingResource<'_> {
    fn drop(&mut self) {
        self.0.pending.lock().retain(|other| !Arc::ptr_eq(other, &self.1));
    }
}

impl RegistryWriter {
    /// Starts the threads that hash passwords. `secrets` seals new signing keys.
    ///
    /// # Errors
    ///
    /// If a thread cannot be started.
    pub fn start(
        registry: Arc<RegistryCache>,
        authority: Arc<dyn RegistryBackend>,
        secrets: Arc<SecretBox>,
    ) -> Result<Arc<Self>, String> {
        let pool = HashPool::start(
            "account-hash",
            NEW_PASSWORD_THREADS_COUNT,
            REGISTRY_CHANGES_WAITING_MAX_COUNT,
        );
        let pool = pool.map_err(|error| error.to_string())?;
        Ok(Arc::new(Self {
            registry,
            backend: authority,
            secrets,
            pool,
            pending: Mutex::default(),
            weights: Mutex::default(),
        }))
    }

    /// Returns the current registry.
    #[must_use]
    pub fn current(&self) -> Arc<Registry> {
        self.registry.current()
    }

    /// Returns the registry that this node has.
    #[must_use]
    pub fn registry(&self) -> &Arc<RegistryCache> {
        &self.registry
    }

    /// Returns the encryption of secrets in the registry.
    #[must_use]
    pub fn secrets(&self) -> &SecretBox {
        &self.secrets
    }

    /// Submits a change of the server itself, and waits until it is durable and in force on this node.
    ///
    /// # Errors
    ///
    /// See [`RegistryBackend::register`].
    pub async fn submit(&self, command: RegistryCommand) -> Result<Outcome, Error> {
        self.submit_by(Author::of_kind("system", clock::now_ms()), command)
            .await
    }

    /// Works like [`RegistryWriter::submit`] for a client, which the history names.
    ///
    /// # Errors
    ///
    /// See [`RegistryBackend::register`].
    pub async fn submit_by(&self, author: Author, command: RegistryCommand) -> Result<Outcome, Error> {
        self.backend.register(command.by(author)).await
    }

    /// Creates a resource if `check_room` agrees, which gets the others of its kind and association.
    ///
    /// They include those that this node is creating, so parallel requests pass no limit. Members cannot check a limit
    /// that is newer than some of them: they would disagree about the result of a command.
    ///
    /// # Errors
    ///
    /// Those of `check_room` and of [`RegistryWriter::submit`].
    pub async fn create_resource(
        &self,
        author: Author,
        resource: Resource,
        check_room: impl FnOnce(&mut dyn Iterator<Item = &Arc<Resource>>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let command = RegistryCommand::CreateResource {
            resource: resource.clone(),
        };
        self.submit_resource(author, command, resource, check_room).await
    }

    /// Works like [`Self::create_resource`] for any command that results in `resource` and its revision.
    ///
    /// `check_room` gets a resource that this node is changing both as it is and as it will be.
    ///
    /// # Errors
    ///
    /// Those of `check_room` and of [`RegistryWriter::submit`].
    pub async fn submit_resource(
        &self,
        author: Author,
        command: RegistryCommand,
        resource: Resource,
        check_room: impl FnOnce(&mut dyn Iterator<Item = &Arc<Resource>>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (association, kind, id) = (resource.association, resource.kind, resource.id);
        let entry = PendingResource(self, Arc::new(resource));
        {
            let mut pending = self.pending.lock();
            let registry = self.current();
            let unknown = pending.iter().filter(|other| {
                (other.association, other.kind) == (association, kind)
                    && registry
                        .resource(association, other.id)
                        .is_none_or(|known| known.revision < other.revision)
            });
            let all = registry.resources_of(association, kind).chain(unknown);
            check_room(&mut all.filter(|other| other.id != id))?;
            pending.push(Arc::clone(&entry.1));
        }
        self.submit_by(author, command).await.map(drop)
    }

    /// Returns the part of a limit that a resource takes. Calls `weigh` only once for each version of it.
    pub fn weight_of(&self, resource: &Arc<Resource>, weigh: fn(&Resource) -> usize) -> usize {
        let mut weights = self.weights.lock();
        if weights.len() == weights.capacity() {
            weights.retain(|_, (known, _)| known.strong_count() > 0);
            let count = weights.len();
            weights.reserve(count + 1);
        }
        let entry = weights.entry(Arc::as_ptr(resource).addr());
        entry
            .or_insert_with(|| (Arc::downgrade(resource), weigh(resource)))
            .1
    }

    /// Hashes the password of an account.
    ///
    /// # Errors
    ///
    /// If hashing fails or too many passwords of the association are waiting.
    pub async fn hash(&self, association: AssociationId, password: String) -> Result<String, Error> {
        let hash = move || credentials::hash(&password);
        let queue = HashQueue::Requests(Party::Association(association));
        let hashed = self.pool.run(queue, hash).await?;
        hashed.map_err(Error::Internal)
    }

    /// Creates an API user with new keys.
    ///
    /// `expires_at` is the Unix time in milliseconds at which it loses all rights.
    ///
    /// # Errors
    ///
    /// See [`RegistryWriter::submit`].
    pub async fn create_user(
        &self,
        association: AssociationId,
        scopes: Scopes,
        root: &str,
        description: &str,
        (expires_at, guards): (Option<i64>, Option<Box<Guards>>),
        author: Author,
    ) -> Result<UserKeys, Error> {
        let created = new_user(association, scopes, root, description, expires_at);
        let (mut command, keys) = created.map_err(Error::Internal)?;
        if let RegistryCommand::CreateUser { user, .. } = &mut command {
            user.guards = guards;
            user.created_by = match author.actor.as_str() {
                "operator" => stored_creator(&author.name),
                _ => Some(author.name.clone()),
            };
        }
        self.submit_by(author, command).await.map(|_| keys)
    }

    /// Replaces the SecretKey of an API user and returns the new one.
    ///
    /// # Errors
    ///
    /// See [`RegistryWriter::submit`].
    pub async fn rotate_secret(
        &self,
        association: AssociationId,
        access_key: &str,
        guards: Option<Box<Guards>>,
        author: Author,
    ) -> Result<String, Error> {
        let (mut command, keys) = credentials::rotate(association, access_key).map_err(Error::Internal)?;
        if let RegistryCommand::UpdateUser { change, .. } = &mut command {
            change.guards = guards;
        }
        self.submit_by(author, command).await.map(|_| keys.secret_key)
    }

    /// Returns the operator whose token an `Authorization` field contains.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthorized`] or [`Error::InvalidToken`].
    pub fn authenticate_operator(&self, authorization: Option<&[u8]>) -> Result<ConsoleUser, Error> {
        operator_token::authenticate(&self.current(), &self.secrets, authorization)
    }

    /// Rotates the signing keys if that is due.
    ///
    /// Publishes a key when the newest has signed for `age_s` or this node cannot use it, and removes keys whose
    /// last token has expired. `token_s` is the lifetime of a token.
    ///
    /// # Errors
    ///
    /// See [`RegistryWriter::submit`].
    pub async fn rotate_keys(&self, now_s: u64, age_s: u64, token_s: u64) -> Result<(), Error> {
        let due = signing_keys::due(&self.current(), &self.secrets, now_s, age_s, token_s);
        for command in due.map_err(Error::Internal)? {
            match self.submit(command).await {
                // A conflict means that another node has rotated the keys.
                Ok(_) | Err(Error::Conflict(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
