//! Black-box tests of quotas with the clients of all protocols.

mod changes;
mod notices;
pub(crate) mod quota;
mod race;
mod refusals;
mod space;
