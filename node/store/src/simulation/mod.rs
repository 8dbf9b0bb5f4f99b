//! A store on a simulated disk, and checks of its rows, for the tests of this crate and of `files`.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "only tests run this module"
)]

pub mod audit;
pub mod life;
