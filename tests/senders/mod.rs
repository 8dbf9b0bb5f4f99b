//! Real clients send files over a delayed link to `RW` and `WO` accounts, with and without a flow.
//!
//! A row is one test with one node, and its four cells run at once. In each cell the client must report success, and
//! exactly one whole result of each file must exist, with no other file. The flow deletes its sources and numbers
//! results with equal names, so a file that it takes twice or in pieces shows.
//!
//! The link is a `LongLine` with a round trip of 20 ms. It listens on 127.0.0.2, also on the passive ports of FTP, so
//! data connections are delayed too, with or without TLS.

mod cell;
mod manual;
mod sender;
mod table;
