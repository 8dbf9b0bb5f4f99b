//! Ways of the operator, whose paths begin at the root of the tree.

use std::fs::{self, File};
use std::io::Write as _;
use std::time::{Duration, UNIX_EPOCH};

use clap::Parser as _;
use filegridctl::cli::Cli;

use super::http::Http;
use super::{Client, rest};
use crate::matrix::trial::in_tree;
use crate::matrix::way::Condition::Absent;
use crate::matrix::way::Login::Operator;
use crate::matrix::way::{Job, NEW_TIME_S, Outcome, Upload, Verb, Way};

pub(crate) const LIST_BIN: Way = Way::request(Verb::List, Operator, rest::list_bin)
    .on_bin()
    .covers(&["GET /admin/associations/{key}/bin"]);

pub(crate) const RESTORE: Way = Way::request(Verb::Restore, Operator, |client, job| {
    rest::restore(client, job, &in_tree(&job.path))
})
.only_if(&[Absent])
.without_path()
.covers(&["POST /admin/associations/{key}/bin/{id}/restore"]);

pub(crate) const PURGE: Way = Way::request(Verb::Delete, Operator, rest::purge)
    .on_bin()
    .covers(&["DELETE /admin/associations/{key}/bin/{id}"]);

pub(crate) const EMPTY_BIN: Way = Way::request(Verb::Delete, Operator, rest::empty_bin)
    .on_bin()
    .covers(&["DELETE /admin/associations/{key}/bin"]);

/// `filegridctl import files`, run in this process.
pub(crate) const IMPORT: Way = Way::upload(Operator, import);

fn import(client: Client, job: &Job) -> Outcome<Box<dyn Upload>> {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("files")).unwrap();
    Ok(Box::new(Import {
        operator: client.http(),
        file: File::create(directory.path().join("files").join(job.name())).unwrap(),
        to: in_tree(job.parent()),
        directory,
    }))
}

/// Directory with one file, which the end of the upload imports.
struct Import {
    operator: Http,
    directory: tempfile::TempDir,
    file: File,
    to: String,
}

impl Upload for Import {
    fn send(&mut self, bytes: &[u8]) -> Outcome {
        self.file.write_all(bytes).unwrap();
        Ok(())
    }

    fn finish(self: Box<Self>) -> Outcome {
        self.file
            .set_modified(UNIX_EPOCH + Duration::from_secs(NEW_TIME_S.into()))
            .unwrap();
        let (server, directory) = (&self.operator.server, self.directory.path().to_str().unwrap());
        let (admin, token) = (server.port_of("admin"), server.operator_token());
        let config = format!("{directory}/filegridctl.toml");
        fs::write(
            &config,
            format!("admin = '127.0.0.1:{admin}'\noperator_token = '{token}'\n"),
        )
        .unwrap();
        let association = self.operator.base.rsplit('/').next().unwrap();
        let (port, to) = (server.port, &self.to);
        let command = format!(
            "filegridctl --config {config} import files {directory}/files --association {association} --to {to} \
             --server http://127.0.0.1:{port}"
        );
        let output = Cli::try_parse_from(command.split(' ')).unwrap().run()?;
        if output.status != 0 {
            Err(output.text)
        } else {
            Ok(())
        }
    }
}
