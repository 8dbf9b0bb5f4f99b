//! Black-box tests of nodes with separate members.

mod away;
mod compare;
mod down_node;
mod example;
pub(crate) mod groups;
mod grow;
mod import_accounts;
mod import_files;
mod interruptions;
mod jobs;
mod links;
mod logout;
mod member;
mod monitoring;
mod nodes;
mod operator;
mod operator_certificate;
mod registry;
mod relay;
mod relay_ftp;
mod relay_sftp;
mod restore;
mod saved_files;
mod secrets_key;
mod secure;
mod ship;
mod uploads;
