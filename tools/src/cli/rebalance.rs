//! Options of `filegridctl cluster rebalance`.

use std::time::Duration;

use clap::Args;

use super::Cli;
use crate::output::CommandOutput;
use crate::rebalance::RebalanceOptions;

#[derive(Debug, Args)]
pub(super) struct Rebalance {
    /// Run the plan, one step at a time. It is safe to interrupt and to repeat.
    #[arg(long)]
    run: bool,
    /// Move no association.
    #[arg(long)]
    replicas_only: bool,
    /// Time without any progress after which the run gives up.
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    wait: u64,
}

impl Rebalance {
    pub(super) fn run(&self, cli: &Cli) -> Result<CommandOutput, String> {
        let options = RebalanceOptions {
            runs: self.run,
            keeps_associations: self.replicas_only,
            patience: Duration::from_secs(self.wait),
            shows_progress: !cli.json,
        };
        cli.with_client(async |operator| operator.rebalance(options).await)
    }
}
