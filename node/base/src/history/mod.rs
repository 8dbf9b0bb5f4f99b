//! Events of the history before they are stored: their bytes, and the buffer of activities.
//!
//! An activity is an event that changes no file, such as a download or a login.

mod activity;
mod buffer;
mod record;

pub use self::activity::{Activity, ActivityKind, SentFile};
pub use self::buffer::{ActivityBatch, ActivityBuffer, UrgentActivity};
pub use self::record::{
    EventClient, Record, RecordFields, link_actor_name, put_bytes, put_number, split_actor_name,
    split_records,
};
