//! One-way mirrors, with the mode `mirror` or `copy`: the objects follow the files.
//!
//! | module | contents |
//! |---|---|
//! | `next_step`, `ownership` | what an object needs, and if the mirror may replace it; without I/O |
//! | `planning`, `transfer` | the step for one path: before and after its requests, and the requests |
//! | `listing` | objects that the mirror does not expect |

mod listing;
mod next_step;
mod ownership;
mod planning;
mod transfer;

use futures::stream::BoxStream;
use object_store::ObjectMeta;

/// Item of a listing.
pub(super) type Listed = object_store::Result<ObjectMeta>;

/// State of a one-way mirror in memory.
#[derive(Default)]
pub(super) struct OneWayState {
    /// Objects of the target, while it is listed.
    pub listing: Option<BoxStream<'static, Listed>>,
    /// A version of the registry, and true if another association mirrors to the same place in it.
    neighbour: Option<(u64, bool)>,
}
