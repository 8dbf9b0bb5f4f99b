//! Command line of `filegrid-meta`.

use std::path::PathBuf;

use clap::Parser;
use filegrid_common::config_loader;

use crate::config::{self, Config, Overrides};

/// Runs a member of the metadata cluster of filegrid.
#[derive(Debug, Parser)]
#[command(name = "filegrid-meta", version)]
pub struct Cli {
    /// Configuration file [default: /etc/filegrid/member/filegrid-meta.toml, if it exists].
    /// raft-meta/filegrid-meta.toml shows every key.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    overrides: Overrides,
}

impl Cli {
    /// Loads the configuration. Precedence: options, environment variables, file, defaults.
    ///
    /// # Errors
    ///
    /// Describes the invalid setting.
    pub fn config(self) -> Result<Config, String> {
        let file = self
            .config
            .or_else(|| config_loader::installed("member/filegrid-meta"));
        for warning in config_loader::mistyped_variables::<config::Raw>(config::VARIABLE_PREFIX) {
            tracing::warn!("{warning}");
        }
        config::load(file.as_deref(), config_loader::variables(), self.overrides)
    }
}
