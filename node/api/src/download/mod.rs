//! `/api/download`: one file, or several that a client has prepared.

mod multi;
mod prepare;
pub(crate) mod prepared_downloads;
mod single;
mod zip_content;
