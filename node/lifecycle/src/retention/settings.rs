//! Settings of retention rules, as clients send them.

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_files::events::EventFilter;
use filegrid_tree::TreePath;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::schedule::Schedule;

/// Greatest age. More would only be a typing error.
const AGE_MAX_DAYS: u32 = 36_500;

/// Settings of a retention rule. Its paths begin at the root of the resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RetentionSettings {
    /// Directory of the files. A rule that keeps files may name a single one.
    pub path: String,
    /// Pattern of the files, which begins at the directory; `None` for all.
    #[serde(default, rename = "match")]
    pub pattern: Option<String>,
    /// Age from which the rule acts on a file; `None` for a rule that keeps files.
    #[serde(default)]
    pub older_than_days: Option<u32>,
    /// Time from which the age counts.
    #[serde(default)]
    pub by: AgeBasis,
    /// Effect on the files.
    pub action: RetentionAction,
    /// Directory to which files are moved.
    #[serde(default)]
    pub to: Option<String>,
    /// Storage target for archived files.
    #[serde(default)]
    pub target: Option<Uuid>,
    /// True also removes directories that are as old, and empty.
    #[serde(default)]
    pub remove_empty_directories: bool,
    /// Time of the day at which the rule runs.
    #[serde(default = "default_time")]
    pub at: String,
    /// Name of the time zone of that time.
    #[serde(default = "default_time_zone")]
    pub time_zone: String,
}

/// Time from which the age of a file counts. A client can set neither.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AgeBasis {
    /// The server has received the content.
    #[default]
    Modified,
    /// A file has appeared at the path. Later content does not change it.
    Created,
}

/// Action of a retention rule.
///
/// Rules that are due at the same time run in the order of their actions: what is deleted need not be archived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RetentionAction {
    /// Deletes the files.
    Delete,
    /// Moves them to another directory.
    Move,
    /// Moves their content to a storage target. They stay listed.
    Archive,
    /// Exempts them from the rules of the directories above.
    Keep,
}

fn default_time() -> String {
    "03:00".to_owned()
}

fn default_time_zone() -> String {
    "UTC".to_owned()
}

impl RetentionSettings {
    /// Returns true if files leave their paths.
    pub(super) fn removes(&self) -> bool {
        matches!(self.action, RetentionAction::Delete | RetentionAction::Move)
    }

    /// Returns the scopes that the creator of the rule needs.
    #[must_use]
    pub fn needed_scopes(&self) -> &'static [Scope] {
        match self.action {
            RetentionAction::Keep => &[Scope::RetentionManage, Scope::FileList],
            RetentionAction::Delete => &[Scope::RetentionManage, Scope::FileList, Scope::FileDelete],
            RetentionAction::Move => &[
                Scope::RetentionManage,
                Scope::FileList,
                Scope::FileDelete,
                Scope::FileRename,
            ],
            RetentionAction::Archive => &[
                Scope::RetentionManage,
                Scope::FileList,
                Scope::FileDelete,
                Scope::FileRead,
            ],
        }
    }

    /// Refuses settings that cannot work. `root` is that of the resource.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names the field.
    pub fn check_fields(&self, root: &TreePath) -> Result<(), Error> {
        let refuse = |text: &str| Err(Error::BadRequest(text.to_owned()));
        let path = parse_path("path", &self.path)?;
        self.filter(&root.join(&path))?;
        Schedule::parse(&self.at, &self.time_zone).map_err(Error::BadRequest)?;
        match (self.older_than_days, self.action) {
            (None, RetentionAction::Keep) | (Some(0..=AGE_MAX_DAYS), _) => {}
            (None, _) => return refuse("olderThanDays: missing; 0 stands for all files"),
            (Some(_), _) => return refuse("olderThanDays: expected at most 36500"),
        }
        if self.older_than_days.is_some() && self.action == RetentionAction::Keep {
            return refuse("olderThanDays: the action keep exempts files of any age; send null");
        }
        match (&self.to, self.action) {
            (Some(to), RetentionAction::Move) => {
                if parse_path("to", to)?.strip_prefix(&path).is_some() {
                    return refuse(
                        "to: expected a directory outside path; the next run would move the files again",
                    );
                }
            }
            (None, RetentionAction::Move) => return refuse("to: missing; the action move needs a directory"),
            (Some(_), _) => return refuse("to: only the action move has a directory; send null"),
            (None, _) => {}
        }
        match (self.target, self.action) {
            (None, RetentionAction::Archive) => {
                return refuse("target: missing; the action archive needs one");
            }
            (Some(_), RetentionAction::Delete | RetentionAction::Move | RetentionAction::Keep) => {
                return refuse("target: only the action archive has one; send null");
            }
            (Some(_), RetentionAction::Archive) | (None, _) => {}
        }
        let removes = matches!(self.action, RetentionAction::Delete | RetentionAction::Move);
        if self.remove_empty_directories && !removes {
            return refuse("removeEmptyDirectories: only for the actions delete and move");
        }
        Ok(())
    }

    /// Refuses paths that are most likely a mistake. `old` are the settings before a change.
    ///
    /// Stored rules may have such paths, and can be changed in other ways all the same.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names the field.
    pub fn check_new_paths(&self, old: Option<&Self>) -> Result<(), Error> {
        let refuse = |text: &str| Err(Error::BadRequest(text.to_owned()));
        if old.is_none_or(|old| (&old.path, old.action) != (&self.path, self.action)) {
            // An unset variable of a script must not stand for all files.
            if self.path.is_empty() {
                return refuse("path: empty; send \"/\" for all files");
            }
            if self.action == RetentionAction::Keep && self.path.contains('*') {
                return refuse("path: expected a directory or a file without *; send a pattern as match");
            }
        }
        if self.to.as_deref() == Some("") && old.is_none_or(|old| old.to != self.to) {
            return refuse("to: empty; send \"/\" for the root directory");
        }
        Ok(())
    }

    /// Returns the filter of the files below the rule's directory; `None` for all.
    pub(super) fn filter(&self, directory: &TreePath) -> Result<Option<EventFilter>, Error> {
        let Some(pattern) = &self.pattern else {
            return Ok(None);
        };
        match EventFilter::new(directory, &[], std::slice::from_ref(pattern), Some(&[])) {
            Ok(filter) => Ok(Some(filter)),
            Err(error) => {
                let text = error.to_string();
                let reason = text.strip_prefix("paths: ").unwrap_or(&text);
                Err(Error::BadRequest(format!("match: {reason}")))
            }
        }
    }

    /// Returns the schedule of the rule; `None` if it never runs.
    pub(super) fn schedule(&self) -> Option<Schedule> {
        let schedule = Schedule::parse(&self.at, &self.time_zone).ok();
        schedule.filter(|_| self.action != RetentionAction::Keep)
    }
}

/// Parses the path of a field.
pub(super) fn parse_path(field: &str, path: &str) -> Result<TreePath, Error> {
    TreePath::parse(path).map_err(|error| Error::BadRequest(format!("{field}: {error}")))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(settings: Value) -> Result<(), String> {
        let settings: RetentionSettings =
            serde_json::from_value(settings).map_err(|error| error.to_string())?;
        settings
            .check_fields(&TreePath::root())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_stored_rule_may_keep_a_path_that_is_refused_for_new_ones() {
        let parse = |settings: &Value| serde_json::from_value::<RetentionSettings>(settings.clone()).unwrap();
        let other = parse(&json!({"path": "/a", "action": "keep"}));
        for settings in [
            json!({"path": "", "action": "delete", "olderThanDays": 1}),
            json!({"path": "/a/**", "action": "keep"}),
            json!({"path": "/a", "action": "move", "to": "", "olderThanDays": 1}),
        ] {
            let stored = parse(&settings);
            assert!(stored.check_new_paths(None).is_err(), "{settings}");
            assert!(stored.check_new_paths(Some(&other)).is_err(), "{settings}");
            assert!(stored.check_new_paths(Some(&stored)).is_ok(), "{settings}");
            assert_eq!(check(settings), Ok(()));
        }
    }

    #[test]
    fn an_action_has_exactly_the_fields_that_it_needs() {
        let target = Uuid::from_u128(1);
        for settings in [
            json!({"path": "/a", "action": "delete", "olderThanDays": 30}),
            json!({"path": "/a", "action": "delete", "olderThanDays": 0, "removeEmptyDirectories": true}),
            json!({"path": "/a", "match": "*.{mp4,jpg}", "action": "move", "olderThanDays": 1, "to": "/b"}),
            json!({"path": "/a", "action": "archive", "olderThanDays": 1, "target": target, "by": "created"}),
            json!({"path": "/", "action": "keep", "at": "23:59", "timeZone": "Europe/Berlin"}),
        ] {
            assert_eq!(check(settings.clone()), Ok(()), "{settings}");
        }
        for (settings, expected) in [
            (json!({"action": "delete", "olderThanDays": 30}), "path"),
            (
                json!({"path": "/../a", "action": "delete", "olderThanDays": 30}),
                "path: ",
            ),
            (
                json!({"path": "/a", "match": "[", "action": "delete", "olderThanDays": 30}),
                "match: the pattern",
            ),
            (json!({"path": "/a", "action": "delete"}), "olderThanDays: "),
            (
                json!({"path": "/a", "action": "delete", "olderThanDays": -1}),
                "expected u32",
            ),
            (
                json!({"path": "/a", "action": "delete", "olderThanDays": 40_000}),
                "olderThanDays: ",
            ),
            (
                json!({"path": "/a", "action": "keep", "olderThanDays": 30}),
                "olderThanDays: ",
            ),
            (
                json!({"path": "/a", "action": "delete", "olderThanDays": 30, "to": "/b"}),
                "to: ",
            ),
            (
                json!({"path": "/a", "action": "move", "olderThanDays": 30}),
                "to: ",
            ),
            (
                json!({"path": "/a", "action": "move", "olderThanDays": 30, "to": "/a/old"}),
                "to: ",
            ),
            (
                json!({"path": "/a", "action": "archive", "olderThanDays": 30}),
                "target: ",
            ),
            (
                json!({"path": "/a", "action": "keep", "target": target}),
                "target: ",
            ),
            (
                json!({"path": "/a", "action": "keep", "removeEmptyDirectories": true}),
                "removeEmptyDirectories: ",
            ),
            (json!({"path": "/a", "action": "keep", "at": "25:00"}), "at: "),
            (
                json!({"path": "/a", "action": "keep", "timeZone": "Mars"}),
                "timeZone: ",
            ),
        ] {
            let error = check(settings.clone()).unwrap_err();
            assert!(error.contains(expected), "{settings}: {error}");
        }
    }
}
