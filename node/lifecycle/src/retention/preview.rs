//! Previews: pages of the files on which a rule would act.
//!
//! The first page counts all files. Its cursor has the totals and the position of the walk, so later pages read only
//! their own files.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::limits::PATH_MAX_BYTES;
use filegrid_common::registry::Resource;
use filegrid_tree::{TreePath, View};
use serde::Serialize;

use super::engine::RetentionEngine;
use super::requests::{PAGE_COUNT, invalid_cursor, next_run};
use super::rules::RuleScope;
use super::walk::{FOUND_MAX_BYTES, RetentionEntry, RetentionWalk, WalkPosition, memory_bytes};

/// Files and directories on which the next run would act. Times are Unix milliseconds.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RetentionPreview {
    /// Time of that run, from which ages are measured.
    pub run_at: i64,
    /// Number of files, on all pages.
    pub files: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// Number of empty directories.
    pub directories: u64,
    /// Entries of the page.
    pub items: Vec<RetentionEntry>,
    /// Position of the next page; `None` on the last one.
    pub cursor: Option<String>,
}

/// Totals of all pages, and the time for which they were counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct PreviewTotals {
    run_at: i64,
    files: u64,
    bytes: u64,
    directories: u64,
}

impl PreviewTotals {
    fn count(&mut self, entries: &[RetentionEntry]) {
        for entry in entries {
            self.directories += u64::from(entry.version == 0);
            self.files += u64::from(entry.version != 0);
            self.bytes = self.bytes.saturating_add(entry.size);
        }
    }
}

/// Position of a page.
///
/// # Layout
///
/// `skipped.run_at.files.bytes.directories.open_depth.kept_depth.after`, with the path in Base64url. Earlier versions
/// return only `skipped`, and so does this one for a path that is too long for a URL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct PreviewCursor {
    /// Number of entries on earlier pages.
    skipped: u64,
    /// Totals and position; `None` if the walk has to begin again.
    known: Option<(PreviewTotals, WalkPosition)>,
}

impl PreviewCursor {
    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(8, '.');
        let skipped = parts.next()?.parse().ok()?;
        let Some(run_at) = parts.next() else {
            return Some(Self { skipped, known: None });
        };
        let totals = PreviewTotals {
            run_at: run_at.parse().ok()?,
            files: parts.next()?.parse().ok()?,
            bytes: parts.next()?.parse().ok()?,
            directories: parts.next()?.parse().ok()?,
        };
        let (open_depth, kept_depth) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        let after = String::from_utf8(URL_SAFE_NO_PAD.decode(parts.next()?).ok()?).ok()?;
        let position = WalkPosition {
            after: TreePath::parse(&after).ok()?,
            open_depth,
            kept_depth,
        };
        let known = Some((totals, position));
        Some(Self { skipped, known })
    }

    fn encode(&self) -> String {
        let known = self.known.as_ref();
        let Some((totals, position)) = known.filter(|(_, at)| at.after.text_bytes() <= PATH_MAX_BYTES) else {
            return self.skipped.to_string();
        };
        format!(
            "{}.{}.{}.{}.{}.{}.{}.{}",
            self.skipped,
            totals.run_at,
            totals.files,
            totals.bytes,
            totals.directories,
            position.open_depth,
            position.kept_depth,
            URL_SAFE_NO_PAD.encode(position.after.to_string())
        )
    }
}

/// Walk of a preview, which counts the entries that it finds.
struct PreviewWalk<'a> {
    walk: RetentionWalk,
    view: &'a dyn View,
    party: Party,
    counted: PreviewTotals,
    /// Takes bytes from the memory of the association.
    charge: &'a mut dyn FnMut(usize) -> Result<(), Error>,
    /// Bytes that are charged for entries and hold none at present.
    spare_bytes: usize,
}

impl PreviewWalk<'_> {
    /// Returns the next `max` entries, fewer at the end or if their paths are long.
    async fn read(&mut self, max: usize) -> Result<Vec<RetentionEntry>, Error> {
        let (party, mut found, mut bytes) = (self.party, Vec::new(), 0);
        while !self.walk.is_at_end() && found.len() < max && bytes < FOUND_MAX_BYTES {
            let mut slice = Slice::begin(party).await;
            let renew = &mut async || slice.renew(party).await;
            self.walk.step(self.view, &mut found, max, renew).await?;
            bytes = memory_bytes(&found);
            (self.charge)(bytes.saturating_sub(self.spare_bytes))?;
            self.spare_bytes = self.spare_bytes.max(bytes);
        }
        self.counted.count(&found);
        Ok(found)
    }

    /// Passes at most `max` entries, and returns their number.
    async fn skip(&mut self, max: u64) -> Result<u64, Error> {
        let mut skipped = 0;
        while !self.walk.is_at_end() && skipped < max {
            let count = usize::try_from(max - skipped).map_or(PAGE_COUNT, |count| count.min(PAGE_COUNT));
            skipped += self.read(count).await?.len() as u64;
        }
        Ok(skipped)
    }
}

impl RetentionEngine {
    /// Returns a page of the files on which the next run would act, or which the rule keeps.
    ///
    /// `cursor` is that of the page before. Must run on a shard, whose other work has its turns meanwhile.
    /// `charge` gets the bytes by which the patterns and the page grow.
    ///
    /// # Errors
    ///
    /// Those of `charge`, and if the cursor is invalid or the tree cannot be read.
    pub async fn preview(
        &self,
        resource: &Arc<Resource>,
        cursor: Option<&str>,
        mut charge: impl FnMut(usize) -> Result<(), Error>,
    ) -> Result<RetentionPreview, Error> {
        let cursor = cursor.map(|text| PreviewCursor::parse(text).ok_or_else(|| invalid_cursor(text)));
        let PreviewCursor { skipped, known } = cursor.transpose()?.unwrap_or_default();
        let run_at = match &known {
            Some((totals, _)) => totals.run_at,
            None => next_run(resource)?.unwrap_or_else(clock::now_ms),
        };
        let view = self.context.client.view();
        let (party, mut slice) = (Party::Association(resource.association), Slice::first());
        let compiled = async |bytes: usize| {
            charge(bytes)?;
            slice.renew(party).await;
            Ok(())
        };
        let scope = RuleScope::new(
            &self.context.registrar.current(),
            view.as_ref(),
            resource,
            compiled,
        )
        .await?;
        let mut walk = PreviewWalk {
            walk: RetentionWalk::for_preview(scope, run_at),
            view: view.as_ref(),
            party,
            charge: &mut charge,
            spare_bytes: 0,
            counted: PreviewTotals {
                run_at,
                ..PreviewTotals::default()
            },
        };
        match &known {
            Some((_, position)) => walk.walk.resume(view.as_ref(), position)?,
            None => drop(walk.skip(skipped).await?),
        }
        let items = walk.read(PAGE_COUNT).await?;
        walk.spare_bytes -= memory_bytes(&items);
        let position = walk.walk.position();
        // With the totals, one entry is enough to see that another page follows.
        let following = walk.skip(if known.is_some() { 1 } else { u64::MAX }).await?;
        let totals = known.map_or(walk.counted, |(totals, _)| totals);
        let cursor = PreviewCursor {
            skipped: skipped.saturating_add(items.len() as u64),
            known: position.map(|position| (totals, position)),
        };
        Ok(RetentionPreview {
            run_at,
            files: totals.files,
            bytes: totals.bytes,
            directories: totals.directories,
            items,
            cursor: (following > 0).then(|| cursor.encode()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor(after: &str) -> PreviewCursor {
        let totals = PreviewTotals {
            run_at: -1,
            files: 2,
            bytes: 3,
            directories: 4,
        };
        let position = WalkPosition {
            after: TreePath::from_walk(after),
            open_depth: 6,
            kept_depth: 5,
        };
        PreviewCursor {
            skipped: 1000,
            known: Some((totals, position)),
        }
    }

    #[test]
    fn a_cursor_has_the_position_unless_its_path_is_too_long() {
        let short = cursor("/a.b/ü&+ c");
        assert_eq!(PreviewCursor::parse(&short.encode()), Some(short));
        assert_eq!(cursor(&"/a".repeat(PATH_MAX_BYTES)).encode(), "1000");
        for text in [
            "",
            "x",
            "-1",
            "1.",
            "1.2.3.4.5.6.7",
            "1.2.3.4.5.6.7.!",
            "1.2.3.4.5.6.7.Ly4u",
        ] {
            assert_eq!(PreviewCursor::parse(text), None, "{text}");
        }
    }
}
