//! Member and nodes that know each other by certificates of `filegridctl`.

use std::path::Path;

use filegrid_common::authority_directory::AuthorityDirectory;
use filegrid_common::rpc::{Identity, Security};
use filegrid_meta::config::{Config, Listen, credentials};
use filegrid_meta::server::MemberServer;

use crate::Server;

/// Returns the paths of the authority's certificate, the own certificate and its key.
pub fn files(directory: &Path) -> [String; 3] {
    let names = ["authority.pem", "certificate.pem", "key.pem"];
    names.map(|name| directory.join(name).to_str().unwrap().to_owned())
}

/// Loads the credentials of a directory that `filegridctl` has created.
pub fn security(directory: &Path) -> Security {
    let [root, certificate, key] = files(directory);
    let credentials = credentials(&root, &certificate, &key, "").unwrap();
    credentials.load(&Identity::operator("any")).unwrap()
}

/// Gives a node the certificate in a directory for its next start.
pub fn certify(server: &mut Server, directory: &Path) {
    let names = ["authority", "certificate", "key"];
    for (name, file) in names.into_iter().zip(files(directory)) {
        server.set(&format!("metadata_tls_{name}"), &file);
    }
}

/// Starts a member with TLS, and returns it with its address.
pub fn member(
    authority: &AuthorityDirectory,
    data: &Path,
) -> (tokio::runtime::Runtime, MemberServer, String) {
    let mut config = Config::embedded(data.to_owned());
    config.listen = Some(Listen {
        address: "127.0.0.1:0".parse().unwrap(),
        advertise: String::new(),
        security: security(&authority.certify(&Identity::member(1)).unwrap()),
    });
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let serving = runtime.block_on(MemberServer::start(&config)).unwrap();
    let address = format!("1@127.0.0.1:{}", serving.port().unwrap());
    (runtime, serving, address)
}
