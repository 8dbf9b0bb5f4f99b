//! Markers: files that tell the receiver that other files are complete.

use crate::rest_below;

/// Value of `--marker`, which is written like the field `marker` of a flow.
#[derive(Debug, Clone)]
pub(crate) struct Marker {
    ending: String,
    /// True if `a.xml` and `a.pdf` share `a.done`.
    is_for_stem: bool,
}

impl Marker {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let for_stem = text.strip_prefix("{stem}");
        let ending = for_stem.or(text.strip_prefix("{name}")).unwrap_or(text);
        // A pattern would match no name, so the markers would silently be sent among their files.
        if ending.is_empty() || ending.contains(['/', '*', '?', '{']) {
            return Err("expected the end of a name, such as '.done' or '{stem}.done'".to_owned());
        }
        Ok(Self {
            ending: ending.to_owned(),
            is_for_stem: for_stem.is_some(),
        })
    }

    /// Returns the beginning of all paths that a marker announces; `None` if the path is no marker.
    pub(crate) fn base_of<'p>(&self, path: &'p str) -> Option<&'p str> {
        let base = path.strip_suffix(&self.ending)?;
        // A name that is only the ending, such as `_SUCCESS`, announces its directory.
        Some(base.trim_end_matches('/'))
    }

    /// Returns true if the marker with a base announces a path. A directory stands for its contents.
    pub(crate) fn announces(&self, base: &str, path: &str) -> bool {
        let has_stem = |(stem, extension): (&str, &str)| stem == base && !extension.contains('/');
        rest_below(path, base).is_some() || (self.is_for_stem && path.rsplit_once('.').is_some_and(has_stem))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_announces_a_name_a_stem_or_a_directory() {
        let paths = ["/d/a", "/d/a.csv", "/d/a.b.csv", "/d/a/x", "/d/ab.csv", "/e"];
        for (option, path, expected) in [
            (".done", "/d/a.csv.done", &["/d/a.csv"][..]),
            ("{stem}.done", "/d/a.done", &["/d/a", "/d/a.csv", "/d/a/x"]),
            ("_SUCCESS", "/d/_SUCCESS", &paths[..5]),
            ("_SUCCESS", "/_SUCCESS", &paths),
        ] {
            let marker = Marker::parse(option).unwrap();
            let announced = paths
                .into_iter()
                .filter(|file| marker.announces(marker.base_of(path).unwrap(), file));
            assert_eq!(Vec::from_iter(announced), expected, "{path}");
        }
        assert!(
            ["", "*.done", "{stem}", "a/b"]
                .iter()
                .all(|text| Marker::parse(text).is_err())
        );
    }
}
