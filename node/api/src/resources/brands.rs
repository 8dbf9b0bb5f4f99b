//! `/brands`: name and logo of an association, which its pages show.
//!
//! A brand needs the root `/`, because the pages of the whole association show it.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_common::registry::{Registry, ResourceKind};
use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};

use super::json::settings_of;
use super::kind::{NoCredentials, ResourceSettings, SettingsContext};
use crate::limits::{BRAND_LOGO_MAX_BYTES, BRAND_NAME_MAX_COUNT};

/// Types of logos. Pages show them only as images, in which browsers run no script of an SVG.
const LOGO_TYPES: [&str; 4] = ["png", "jpeg", "webp", "svg+xml"];

/// Name and logo of an association.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct BrandSettings {
    #[serde(default)]
    pub(crate) name: Option<String>,
    /// A `data:` URL, so that no page contacts a third party.
    #[serde(default)]
    logo: Option<String>,
}

impl BrandSettings {
    /// Returns the brand of an association.
    ///
    /// The operator's name for the association is no default: it may be an internal note.
    pub(crate) fn of(registry: &Registry, association: AssociationId) -> Self {
        let mut brands = registry.resources_of(association, ResourceKind::Brand);
        let brand = brands.find(|brand| brand.enabled);
        brand
            .and_then(|brand| settings_of(brand).ok())
            .unwrap_or_default()
    }
}

impl ResourceSettings for BrandSettings {
    type Credentials = NoCredentials;

    const KIND: ResourceKind = ResourceKind::Brand;
    const PATH: &'static str = "/brands";
    const SCOPE: Scope = Scope::BrandManage;

    fn reaches_same(&self, _: &Self, _: bool) -> bool {
        true
    }

    fn check(&self, context: &SettingsContext<'_, NoCredentials>) -> Result<(), Error> {
        if !context.root.is_root() {
            let detail =
                "the brand is that of the whole association, so it needs a user without a root directory";
            return Err(Error::Forbidden(detail.to_owned()).with(ErrorCode::RootRestricted));
        }
        let is_name = |name: &str| {
            (1..=BRAND_NAME_MAX_COUNT).contains(&name.trim().chars().count())
                && !name.contains(char::is_control)
        };
        if !self.name.as_deref().is_some_and(is_name) {
            return Err(Error::BadRequest(format!(
                "name: expected 1 to {BRAND_NAME_MAX_COUNT} characters on one line"
            )));
        }
        if !self.logo.as_deref().is_none_or(is_logo) {
            return Err(Error::BadRequest(format!(
                "logo: expected a data: URL of PNG, JPEG, WebP or SVG in Base64, up to {BRAND_LOGO_MAX_BYTES} bytes"
            )));
        }
        Ok(())
    }
}

fn is_logo(url: &str) -> bool {
    let parts = url
        .strip_prefix("data:image/")
        .and_then(|rest| rest.split_once(";base64,"));
    url.len() <= BRAND_LOGO_MAX_BYTES
        && parts
            .is_some_and(|(kind, data)| LOGO_TYPES.contains(&kind) && BASE64_STANDARD.decode(data).is_ok())
}
