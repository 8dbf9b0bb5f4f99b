//! Turns on the thread of the webhooks.
//!
//! Associations take turns, and then the webhooks and requests of each. So an association with many busy webhooks
//! delays the others no longer than one with a single webhook.

use std::collections::{HashMap, VecDeque};

use filegrid_tree::AssociationId;

use super::queue::WebhookQueue;
use super::requests::UserRequest;
use super::rows::WebhookKey;

/// Work for one turn.
pub(super) enum Turn {
    /// The next steps of a webhook.
    Webhook(WebhookKey),
    /// A request of a user for a webhook.
    Request(WebhookKey, UserRequest),
}

/// Work that waits for its turn.
#[derive(Default)]
pub(super) struct Turns {
    /// Associations with waiting work, the next one first.
    order: VecDeque<AssociationId>,
    waiting: HashMap<AssociationId, VecDeque<Turn>>,
}

impl Turns {
    /// Returns true if no work waits.
    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// Gives a webhook a turn, unless it waits for one already.
    pub(super) fn add(&mut self, key: WebhookKey, queue: &mut WebhookQueue) {
        if !std::mem::replace(&mut queue.is_ready, true) {
            self.push(Turn::Webhook(key));
        }
    }

    /// Adds work behind that of the same association.
    pub(super) fn push(&mut self, turn: Turn) {
        let (Turn::Webhook(key) | Turn::Request(key, _)) = &turn;
        let association = key.association;
        let waiting = self.waiting.entry(association).or_default();
        if waiting.is_empty() {
            self.order.push_back(association);
        }
        waiting.push_back(turn);
    }

    /// Removes and returns the next work.
    pub(super) fn pop(&mut self) -> Option<Turn> {
        let association = self.order.pop_front()?;
        let waiting = self.waiting.get_mut(&association)?;
        let turn = waiting.pop_front();
        if waiting.is_empty() {
            self.waiting.remove(&association);
        } else {
            self.order.push_back(association);
        }
        turn
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn associations_take_turns() {
        let mut turns = Turns::default();
        for (association, id) in [(1, 1), (1, 2), (1, 3), (2, 4), (3, 5), (2, 6)] {
            let (association, id) = (AssociationId::from_u128(association), Uuid::from_u128(id));
            turns.push(Turn::Webhook(WebhookKey { association, id }));
        }
        let mut order = Vec::new();
        while let Some(Turn::Webhook(key)) = turns.pop() {
            order.push(key.id.as_u128());
        }
        assert_eq!(order, [1, 4, 5, 2, 6, 3]);
        assert!(turns.is_empty() && turns.waiting.is_empty());
    }
}
