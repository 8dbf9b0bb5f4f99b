//! Black-box tests of quotas with the clients of all protocols.

mod changes;
mod notices;
mod quota;
mod race;
mod refusals;
mod space;
