//! Uploads: a multipart form at `/api/upload`, or a resumable upload by tus at `/api/uploads`.

mod form;
mod idempotency;
pub(crate) mod multipart;
pub(crate) mod publish;
pub(crate) mod tus;
