//! Parts that all responses share.

mod cors;
pub(crate) mod secret_urls;
