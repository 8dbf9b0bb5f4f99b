//! `cors_origins`, which the API compares byte by byte with the origins that browsers send (RFC 6454).

use filegrid_common::registry::is_origin;

/// Converts origins to the form of browsers. Returns a warning for each one that cannot match.
pub(super) fn normalize(origins: &mut [String]) -> Vec<String> {
    let mut warnings = Vec::new();
    // Pages from files and in sandboxes send `null`.
    for origin in origins
        .iter_mut()
        .filter(|origin| !matches!(origin.as_str(), "*" | "null"))
    {
        let lower = origin.trim().trim_end_matches('/').to_ascii_lowercase();
        let web = [("https://", ":443"), ("http://", ":80")]
            .into_iter()
            .find(|(scheme, _)| lower.starts_with(scheme));
        let normal = web
            .and_then(|(_, port)| lower.strip_suffix(port))
            .unwrap_or(&lower);
        if !is_origin(normal) {
            warnings.push(format!(
                "cors_origins: {origin:?} matches no page; expected an origin without a path or wildcard, such as \
                 https://app.example.com"
            ));
        } else if web.is_some() {
            normal.clone_into(origin);
        } else {
            // The origins of some browser extensions have capitals.
            *origin = origin.trim().trim_end_matches('/').to_owned();
        }
    }
    warnings
}
