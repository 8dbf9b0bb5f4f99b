//! Parts that members, nodes and `filegridctl` share: the registry, RPC, keys, and files of settings.
//!
//! It must not know Raft, so that the lower crates of the node cannot use it.

pub mod atomic_file;
pub mod authority_directory;
pub mod backoff;
pub mod calendar;
pub mod chunk;
pub mod clock;
pub mod cluster_version;
pub mod config_loader;
pub mod credentials;
pub mod data_dir;
pub mod data_version;
pub mod expiry;
pub mod fjall_database;
pub mod fjall_journal;
pub mod imported_hash;
pub mod key_file;
pub mod limits;
pub mod log_filter;
pub mod log_format;
pub mod newcomers;
pub mod public_keys;
pub mod registry;
pub mod rpc;
pub mod safe_text;
pub mod service_manager;
pub mod target_url;
pub mod tasks;
pub mod text_file;
pub mod threads;
pub mod typed_time;
pub mod unique_names;
