//! Copies an association from the store of one node to that of another, while it changes.
//!
//! Rows and blobs keep their keys and IDs. So the metadata cluster needs no change, and cursors, links and the state of
//! jobs stay valid. `docs/reasons/moves.md` has the protocol.
//!
//! | module | contents |
//! |---|---|
//! | `owned_rows` | the rows that belong to an association |
//! | `departure` | the source, which sends ranges of rows in rounds |
//! | `message` | its requests, and their replies |
//! | `arrival` | the destination |
//! | `erase` | removal of a copy |

mod arrival;
mod departure;
mod erase;
mod message;
pub(crate) mod owned_rows;

pub use self::departure::{MoveLink, MoveSender};
pub use self::message::failure_reply;
