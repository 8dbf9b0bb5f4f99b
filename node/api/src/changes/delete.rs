//! `POST /api/delete`.
//!
//! A long delete first drops missing paths from its list, in slices. A path that is created meanwhile counts as created
//! after the delete.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;

use filegrid_base::error::Error;
use filegrid_files::UserFiles;
use filegrid_http::exchange::Exchange;
use filegrid_tree::{Command, TreePath};
use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::conditions::ListConditions;
use crate::Api;
use crate::request::body;
use crate::request::path_lists::{PathMemory, TextList, check_count};

/// Longest list whose missing paths go to the committer, which looks up all paths in one step.
const SHORT_LIST_MAX_COUNT: usize = 128;

/// `{"Filelist":["/a",{"path":"/b","ifMatch":"*"}]}`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DeleteRequest {
    #[serde(rename = "Filelist", alias = "Filelist[]")]
    list: DeleteList,
}

#[derive(Default)]
struct DeleteList {
    paths: TextList,
    /// `ifMatch` of the entries that have one, by their position.
    tags: BTreeMap<usize, String>,
}

/// Entry of the list in its long form.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DeleteEntry {
    path: String,
    /// Entity tags, of which the path must have one.
    #[serde(rename = "ifMatch")]
    if_match: Option<String>,
}

/// Entry of the list in either form.
///
/// An untagged enum would hold any value in memory before it refuses it.
struct PathOrEntry(DeleteEntry);

struct EntryVisitor;

impl Api {
    pub(crate) async fn delete(&self, exchange: &mut Exchange, files: UserFiles) -> Result<(), Error> {
        let DeleteRequest { list } = body::read_list(exchange).await?;
        let mut memory = PathMemory::new(files.memory());
        let mut conditions = ListConditions::new("filelist", exchange.head());
        let (mut paths, mut deleted) = (Vec::new(), Subtrees::default());
        let count = list.paths.iter().len();
        for (index, text) in list.paths.iter().enumerate() {
            files.pace().await?;
            let path = files.parse_path(text)?;
            if index == 0 {
                let log = exchange.log();
                (log.path, log.more) = (path.to_string(), count - 1);
            }
            // Also for a path that is left out below: its directory must not take a newer version along.
            let if_match = list.tags.get(&index).map(String::as_str);
            conditions.check(&files, &mut memory, index, &path, if_match)?;
            if deleted.contains(&path) || (count > SHORT_LIST_MAX_COUNT && is_missing(&files, &path)?) {
                continue;
            }
            check_count(paths.len() + 1)?;
            memory.reserve(&path)?;
            deleted.insert(&path);
            paths.push(path);
        }
        let root = files.root().clone();
        let command = Command::Delete { paths, root };
        let change = files.change_if(conditions.into_conditions(), command).await?;
        self.done(exchange, &change).await
    }
}

impl<'de> Deserialize<'de> for DeleteList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de> Visitor<'de> for DeleteList {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list of paths")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        while let Some(PathOrEntry(entry)) = entries.next_element()? {
            if let Some(tags) = entry.if_match {
                self.tags.insert(self.paths.iter().len(), tags);
            }
            self.paths.push::<A::Error>(&entry.path)?;
        }
        Ok(self)
    }
}

impl<'de> Deserialize<'de> for PathOrEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(EntryVisitor).map(Self)
    }
}

impl<'de> Visitor<'de> for EntryVisitor {
    type Value = DeleteEntry;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string, or an object with `path` and `ifMatch`")
    }

    fn visit_str<E: serde::de::Error>(self, path: &str) -> Result<DeleteEntry, E> {
        Ok(DeleteEntry {
            path: path.to_owned(),
            if_match: None,
        })
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<DeleteEntry, A::Error> {
        DeleteEntry::deserialize(MapAccessDeserializer::new(fields))
    }
}

fn is_missing(files: &UserFiles, path: &TreePath) -> Result<bool, Error> {
    match files.row(path) {
        Ok(_) => Ok(false),
        Err(Error::NotFound(_)) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Paths with everything below them.
///
/// Each ends with a slash, and none begins with another. So only the nearest smaller one can contain a path.
#[derive(Default)]
struct Subtrees(BTreeSet<String>);

impl Subtrees {
    fn contains(&self, path: &TreePath) -> bool {
        let key = Self::key(path);
        let nearest = self.0.range::<String, _>(..=&key).next_back();
        nearest.is_some_and(|nearest| key.starts_with(nearest.as_str()))
    }

    /// Adds a path that the set does not contain.
    fn insert(&mut self, path: &TreePath) {
        let key = Self::key(path);
        let behind = self
            .0
            .range::<String, _>((Bound::Excluded(&key), Bound::Unbounded));
        let below: Vec<_> = behind
            .take_while(|other| other.starts_with(&key))
            .cloned()
            .collect();
        for other in below {
            self.0.remove(&other);
        }
        self.0.insert(key);
    }

    fn key(path: &TreePath) -> String {
        path.names().flat_map(|name| [name, "/"]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subtrees_contain_what_is_below_them_in_any_order() {
        let path = |text| TreePath::parse(text).unwrap();
        let mut subtrees = Subtrees::default();
        for text in ["/d/1", "/d.txt", "/d"] {
            assert!(!subtrees.contains(&path(text)), "{text}");
            subtrees.insert(&path(text));
        }
        for text in ["/d", "/d/0", "/d/2/x", "/d.txt"] {
            assert!(subtrees.contains(&path(text)), "{text}");
        }
        for text in ["/", "/c", "/d2", "/d.t"] {
            assert!(!subtrees.contains(&path(text)), "{text}");
        }
        subtrees.insert(&TreePath::root());
        assert!(subtrees.contains(&path("/e")));
    }
}
