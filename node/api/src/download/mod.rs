//! `/api/download`: one file, or several that a client has prepared.

mod multi;
mod prepare;
mod single;

pub(crate) use self::multi::{Archive, download_request};
