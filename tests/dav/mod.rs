//! Black-box tests of WebDAV against the built program.

mod access;
mod locks;
mod names;
mod placeholders;
mod programs;
mod properties;
mod sequences;
mod transfers;
mod uploads;
