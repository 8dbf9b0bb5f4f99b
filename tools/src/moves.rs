//! Moves an association to another node.

use std::time::Duration;

use filegrid_common::registry::{AssociationMove, MoveCommand, Registry, RegistryCommand};
use filegrid_tree::AssociationId;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::client::{OperatorClient, RETRY_PAUSE_MS, TIMEOUT_S};
use crate::output::CommandOutput;

impl OperatorClient {
    /// Begins to move an association, and waits for the end unless `patience` is zero.
    ///
    /// # Errors
    ///
    /// Message with the cause, also if the move continues after that time.
    pub async fn move_association(
        &self,
        key: AssociationId,
        to: u64,
        interrupts: bool,
        patience: Duration,
    ) -> Result<CommandOutput, String> {
        // An older member would stop at the command.
        self.overview()
            .await?
            .replication
            .ok_or("groups are not enabled; run `cluster enable-groups` first")?;
        let command = MoveCommand::Begin { to, interrupts };
        self.change(&RegistryCommand::Move { key, command }).await?;
        let (begun, mut registry) = (Instant::now(), Registry::default());
        loop {
            registry = match self.follow(registry.clone()).await {
                Ok(current) => current,
                Err(error) if begun.elapsed() > patience.max(Duration::from_secs(TIMEOUT_S)) => {
                    return Err(format!("the move has begun, but its state is unknown: {error}"));
                }
                Err(_) => {
                    self.client.use_next_member();
                    sleep(Duration::from_millis(RETRY_PAUSE_MS)).await;
                    continue;
                }
            };
            match registry.move_of(key).filter(|moving| moving.to == to) {
                Some(moving) if patience.is_zero() => return Ok(describe_move(key, moving)),
                Some(moving) if begun.elapsed() >= patience => {
                    return Err(describe_move(key, moving).text + "the move continues; `group list` shows it");
                }
                Some(_) => sleep(Duration::from_millis(RETRY_PAUSE_MS)).await,
                None if registry.is_home_node(key, to) => {
                    let json = json!({ "associationKey": key, "home": format!("{to:016x}") });
                    return Ok(CommandOutput::new(
                        format!("association {key} is on node {to:016x}\n"),
                        json,
                    ));
                }
                None => return Err(format!("the move of association {key} was cancelled")),
            }
        }
    }
}

pub(crate) fn describe_move(key: AssociationId, moving: &AssociationMove) -> CommandOutput {
    let [from, to] = [moving.from, moving.to].map(|node| format!("{node:016x}"));
    let (phase, obstacle) = (
        json!(moving.phase),
        Some(&moving.obstacle).filter(|text| !text.is_empty()),
    );
    let text = format!(
        "association {key} moves from {from} to {to}: {}{}\n",
        phase.as_str().unwrap_or_default(),
        obstacle.map(|text| format!("; {text}")).unwrap_or_default()
    );
    CommandOutput::new(
        text,
        json!({ "associationKey": key, "from": from, "to": to, "phase": phase, "obstacle": obstacle }),
    )
}
