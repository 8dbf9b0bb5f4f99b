//! `POST /api/delete`.

use std::collections::BTreeSet;
use std::ops::Bound;

use filegrid_base::error::Error;
use filegrid_files::UserFiles;
use filegrid_http::exchange::Exchange;
use filegrid_tree::{Command, TreePath};

use crate::Api;
use crate::request::body;
use crate::request::path_lists::{FileList, PathMemory, check_count};

/// Longest list whose missing paths go to the committer, which looks up all paths in one step.
const SHORT_LIST_MAX_COUNT: usize = 128;

impl Api {
    pub(crate) async fn delete(&self, exchange: &mut Exchange, files: UserFiles) -> Result<(), Error> {
        let request: FileList = body::read_list(exchange).await?;
        let mut memory = PathMemory::new(files.memory());
        let (mut paths, mut deleted) = (Vec::new(), Subtrees::default());
        let count = request.paths.iter().len();
        for (index, text) in request.paths.iter().enumerate() {
            files.pace().await?;
            let path = files.parse_path(text)?;
            if index == 0 {
                let log = exchange.log();
                (log.path, log.more) = (path.to_string(), count - 1);
            }
            if deleted.contains(&path) || (count > SHORT_LIST_MAX_COUNT && is_missing(&files, &path)?) {
                continue;
            }
            check_count(paths.len() + 1)?;
            memory.reserve(&path)?;
            deleted.insert(&path);
            paths.push(path);
        }
        let root = files.root().clone();
        let change = files.change(Command::Delete { paths, root }).await?;
        self.done(exchange, &change).await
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
