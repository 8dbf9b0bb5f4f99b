//! Storage of events: two streams for each association, in compressed blocks with summaries.
//!
//! Changes are numbered by their sequence, and activities by a number of their own. New events enter the tail of
//! their stream, one row for each write. The committer later packs the tail into blocks.
//!
//! | module | contents |
//! |---|---|
//! | `stream` | keys of a stream; its extent |
//! | `chunk` | rows of the tail, and blocks |
//! | `change_record` | records of changes |
//! | `summary` | the summary of a block, by which a search skips it |
//! | `search` | reads several streams, the newest event first |
//!
//! There are two streams because the sequence of changes must have no gaps. A search reads only the blocks whose
//! summaries match, so it needs no index in memory.

pub(crate) mod change_record;
pub(crate) mod chunk;
pub(crate) mod search;
pub(crate) mod stream;
pub(crate) mod summary;

pub use self::search::{FoundEvent, HistoryKey, HistoryPage, HistorySearch};
pub use self::stream::EventStream;
pub use self::summary::{PathHint, Probe};
