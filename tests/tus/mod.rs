//! Black-box tests of resumable uploads against the built program.

mod packages;
mod protocol;
mod uploads;
