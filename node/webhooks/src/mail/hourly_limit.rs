//! Limit of the mails of each association in any hour. It begins anew with each start of the node.

use std::collections::{HashMap, VecDeque};

use filegrid_tree::AssociationId;

use crate::limits::MAILS_AN_HOUR_MAX_COUNT;

const HOUR_MS: i64 = 3_600_000;

/// Times of the recent mails in Unix milliseconds, oldest first.
#[derive(Default)]
pub(crate) struct HourlyLimit(HashMap<AssociationId, VecDeque<i64>>);

impl HourlyLimit {
    /// Returns the time at which the association may send again; `None` if it may now.
    pub(crate) fn blocked_until(&mut self, association: AssociationId, now_ms: i64) -> Option<i64> {
        let times = self.0.get_mut(&association)?;
        // Times in the future are those from before the clock was set back.
        times.retain(|time_ms| (0..HOUR_MS).contains(&(now_ms - time_ms)));
        let oldest_ms = times.front().filter(|_| times.len() >= MAILS_AN_HOUR_MAX_COUNT)?;
        Some(oldest_ms + HOUR_MS)
    }

    /// Counts a mail that is about to be sent. Otherwise returns the time at which it may be.
    pub(crate) fn take(&mut self, association: AssociationId, now_ms: i64) -> Result<(), i64> {
        self.blocked_until(association, now_ms).map_or(Ok(()), Err)?;
        self.0.entry(association).or_default().push_back(now_ms);
        Ok(())
    }

    /// Takes back a mail that has failed.
    pub(crate) fn give_back(&mut self, association: AssociationId) {
        self.0.get_mut(&association).map(VecDeque::pop_back);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_association_has_a_hundred_mails_in_any_hour() {
        let (mut limit, [one, other]) = (HourlyLimit::default(), [1, 2].map(AssociationId::from_u128));
        (0..100).for_each(|now_ms| limit.take(one, now_ms).unwrap());
        assert_eq!(
            (limit.take(one, 100), limit.take(other, 100)),
            (Err(HOUR_MS), Ok(()))
        );
        assert_eq!(limit.take(one, HOUR_MS), Ok(()));
        assert_eq!(limit.take(one, HOUR_MS), Err(HOUR_MS + 1));
        limit.give_back(one);
        assert_eq!(limit.take(one, HOUR_MS), Ok(()));
        assert_eq!(limit.blocked_until(one, -1), None);
    }
}
