//! Secret URLs: signed links, share links and the URLs of resumable uploads.
//!
//! Each acts for its creator, with the rights that the creator has at that moment.
//!
//! | module | contents |
//! |---|---|
//! | `delegation` | rights that a URL passes on, and the check that they still hold |
//! | `signed` | opens and revokes signed links |
//! | `share_settings`, `share` | settings of a share link; its present state |
//! | `share_entries`, `directories` | binds share links to their entries; finds the directories above these |
//! | `share_visitor`, `visits` | uses that a share link allows; the count of its downloads |

mod delegation;
mod directories;
mod share;
mod share_entries;
mod share_settings;
mod share_visitor;
mod signed;
mod visits;

pub use self::delegation::Delegation;
pub use self::share::{ShareStatus, missing_share};
pub use self::share_settings::{ShareAccess, ShareSettings};
pub use self::share_visitor::{CountedDownload, ShareFacts, ShareVisitor, missing_entry};
pub use self::signed::link_scope;
pub(crate) use self::visits::ShareVisits;
pub use self::visits::forget_visits;

/// Row of a consumer with its new value, or `None` to remove it.
type ConsumerRow = (Vec<u8>, Option<Vec<u8>>);
