//! The source of a job: a file of the tree, or a file at a target with its download.
//!
//! A job outlives an edit of its flow's `from`, so the kind of its source may differ from the kind that the flow takes.
//! The flow then does not find the source, and the job ends as superseded.

use std::sync::LazyLock;

use serde::Deserialize;

use crate::failure::Interruption;
use crate::job::{Checksums, FlowJob, JobId, RemoteVersion};

/// Source of a job.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "SourceFields")]
pub(crate) enum Source {
    Local(Local),
    Remote(Remote),
}

/// A version of a file in the tree.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Local {
    pub(crate) version: u64,
    /// Time since which the flow owes the file.
    pub(crate) owed_since: Option<i64>,
    /// Name under which the store holds the version if it was replaced.
    #[serde(skip)]
    pub(crate) held_as: Option<String>,
    /// True if a person has retried the job while it was uncertain.
    ///
    /// Only its row needs that, as `isChecked`.
    #[serde(skip)]
    pub(crate) was_retried: bool,
}

/// A file at a target, and the stages of its download in their order.
///
/// The stages are no enum, because each is set and reset alone. For example, a person may accept a download that has
/// not arrived, and a retry after a loss of data resets only the last stage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Remote {
    /// Jobs of versions before 0.4.0, and those of invalid names, have none.
    #[serde(rename = "remote")]
    pub(crate) version: Option<Box<RemoteVersion>>,
    /// Identity of the file's marker.
    pub(crate) marker: Option<JobId>,
    /// True if the name cannot be part of a path.
    pub(crate) has_invalid_name: bool,
    /// ID under which the store holds the download, if that was necessary.
    ///
    /// It is set before the download begins.
    pub(crate) received_as: Option<JobId>,
    /// Checksums of the download.
    pub(crate) checksums: Option<Box<Checksums>>,
    /// Reason why the download may be a part of the source.
    pub(crate) doubt: Option<String>,
    /// True if the download is known to be the whole source, or a person has accepted it.
    pub(crate) is_checked: bool,
    /// True if the results are stored, and only the fate of the source is left.
    pub(crate) is_fetched: bool,
}

/// The source in a job's row, which has the keys of both kinds.
///
/// Only a local source has a `version` above 0.
#[derive(Deserialize)]
struct SourceFields {
    #[serde(flatten)]
    local: Local,
    #[serde(flatten)]
    remote: Remote,
}

impl From<SourceFields> for Source {
    fn from(SourceFields { mut local, remote }: SourceFields) -> Self {
        if local.version == 0 {
            return Self::Remote(remote);
        }
        local.was_retried = remote.is_checked;
        Self::Local(local)
    }
}

impl Default for Source {
    fn default() -> Self {
        Self::Remote(Remote::default())
    }
}

impl FlowJob {
    pub(crate) fn is_local(&self) -> bool {
        matches!(self.source, Source::Local(_))
    }

    /// Returns the name under which the store holds a local source that was replaced.
    pub(crate) fn held_as(&self) -> Option<&str> {
        self.local().held_as.as_deref()
    }

    /// Returns the local source; for a remote source, one with a version that no file has.
    pub(crate) fn local(&self) -> &Local {
        static NONE: LazyLock<Local> = LazyLock::new(Local::default);
        match &self.source {
            Source::Local(local) => local,
            Source::Remote(_) => &NONE,
        }
    }

    /// Returns the remote source; for a local source, one without a version and a download.
    pub(crate) fn remote(&self) -> &Remote {
        static NONE: LazyLock<Remote> = LazyLock::new(Remote::default);
        match &self.source {
            Source::Local(_) => &NONE,
            Source::Remote(remote) => remote,
        }
    }

    /// Returns the remote source for a change. No partner has a local source, so that counts as vanished.
    pub(crate) fn remote_mut(&mut self) -> Result<&mut Remote, Interruption> {
        match &mut self.source {
            Source::Local(_) => Err(Interruption::Vanished),
            Source::Remote(remote) => Ok(remote),
        }
    }

    /// Takes the place of the source from another state of the same job.
    pub(crate) fn copy_place(&mut self, other: &Self) {
        self.path.clone_from(&other.path);
        if let Source::Local(local) = &mut self.source {
            local.held_as.clone_from(&other.local().held_as);
        }
    }
}

#[cfg(test)]
mod tests {
    use filegrid_jobs::rows;

    use super::*;

    const LOCAL_ROW: &str = concat!(
        r#"{"order":7,"path":"/a.csv","version":41,"size":5,"marker":null,"hasInvalidName":false,"createdAt":100,"#,
        r#""owedSince":90,"state":"uncertain","attempts":2,"firstFailedAt":110,"retryAt":120,"#,
        r#""failure":["deliver","lost"],"movedTo":"/failed/a.csv","isFetched":false,"delivery":{"place":null,"#,
        r#""recipe":null,"count":1,"done":0,"parcels":[],"hasIntent":true,"lastPath":"","mayRepeat":false,"#,
        r#""results":{"results":[],"resultCount":0},"isConfirmed":false},"epoch":3,"remote":null,"#,
        r#""receivedAs":null,"isChecked":true,"doubt":null,"checksums":null,"wasEmptied":true,"#,
        r#""neededRoom":[-9,4],"clearedLoss":80,"isForgotten":true}"#,
    );
    const REMOTE_ROW: &str = concat!(
        r#"{"order":8,"path":"/b.csv","version":0,"size":6,"marker":"00000000-0000-0000-0000-000000000001","#,
        r#""hasInvalidName":true,"createdAt":100,"owedSince":null,"state":"waiting","attempts":0,"#,
        r#""firstFailedAt":null,"retryAt":null,"failure":null,"movedTo":null,"isFetched":true,"delivery":null,"#,
        r#""epoch":1,"remote":{"path":"/out/b.csv","size":6,"modifiedAt":50,"tag":"e"},"#,
        r#""receivedAs":"00000000-0000-0000-0000-000000000002","isChecked":true,"doubt":"changed","#,
        r#""checksums":[9,[1,2,3,4,5,6,7,8,9,0,1,2,3,4,5,6,7,8,9,0,1,2,3,4,5,6,7,8,9,0,1,2]],"#,
        r#""wasEmptied":false,"neededRoom":null}"#,
    );

    fn open(row: &str) -> FlowJob {
        rows::decode(row.as_bytes()).unwrap()
    }

    #[test]
    fn rows_of_both_sources_keep_their_bytes() {
        assert!(open(LOCAL_ROW).is_local());
        assert!(!open(REMOTE_ROW).is_local());
        let unfetched = REMOTE_ROW.replace(r#""isFetched":true"#, r#""isFetched":false"#);
        let unchecked = |row: &str| row.replace(r#""isChecked":true"#, r#""isChecked":false"#);
        for row in [
            LOCAL_ROW,
            REMOTE_ROW,
            &unfetched,
            &unchecked(LOCAL_ROW),
            &unchecked(REMOTE_ROW),
        ] {
            assert_eq!(String::from_utf8(rows::encode(&open(row)).unwrap()).unwrap(), row);
        }
    }

    #[test]
    fn rows_without_the_keys_of_later_versions_open_whole() {
        let job = open(concat!(
            r#"{"order":8,"path":"/b.csv","version":0,"size":6,"marker":null,"hasInvalidName":false,"#,
            r#""createdAt":100,"state":"failed","attempts":1,"firstFailedAt":110,"retryAt":null,"#,
            r#""failure":["after","denied"],"movedTo":null,"isFetched":true,"delivery":null}"#,
        ));
        let fetched = Remote {
            is_fetched: true,
            ..Remote::default()
        };
        assert_eq!(job.source, Source::Remote(fetched));
        assert_eq!((job.order, job.size, job.attempts), (8, 6, 1));
    }
}
