//! View of an account: the translation between its paths and those of the tree, and its rights at each.
//!
//! The translation is one to one. A folder hides the entry that has its name, and a directory that a folder shows
//! appears nowhere else. So a path of the tree alone decides the rights, however a request has arrived at it.
//!
//! Accounts with `RO` or `RW` and no folders have no view, and `WO` is a view with two rights.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::sync::OnceLock;

use filegrid_tree::TreePath;

use super::{Right, Rights};

/// Root or folder of an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// Path at which the account sees it.
    pub name: TreePath,
    /// Path in the tree.
    pub path: TreePath,
    /// Rights on everything in it, except in other places.
    pub rights: Rights,
}

/// Root, folders and rights of an account.
#[derive(Debug, Clone)]
pub struct AccountView {
    root: Place,
    /// Folders, sorted by name.
    folders: Vec<Place>,
    /// Tree paths at which the rights change, the longest first, with their place; none for a hidden entry.
    borders: Vec<(TreePath, Option<Place>)>,
    /// Name and path of the folders and their parents, which always appear. Sorted by name.
    standing: Vec<(TreePath, TreePath)>,
    /// Folders without a path inside a shared folder, each at the covered path that it would restrict.
    displaced: Vec<Place>,
    /// Result of [`AccountView::for_jobs`], from its first use on.
    for_jobs: OnceLock<Box<Self>>,
}

impl PartialEq for AccountView {
    fn eq(&self, other: &Self) -> bool {
        // The borders contain all places, from which the other fields follow.
        self.borders == other.borders && self.displaced == other.displaced
    }
}

impl Eq for AccountView {}

/// Returns the rest of a path after a directory: empty, or with a slash in front.
pub(super) fn below<'p>(path: &'p str, directory: &str) -> Option<&'p str> {
    let rest = path.strip_prefix(directory.trim_end_matches('/'))?;
    match rest {
        "/" => Some(""),
        _ => (rest.is_empty() || rest.starts_with('/')).then_some(rest),
    }
}

impl Place {
    fn path_of(&self, named: &TreePath) -> TreePath {
        self.path
            .join(&named.strip_prefix(&self.name).unwrap_or_default())
    }
}

impl AccountView {
    /// Creates a view without folders.
    #[must_use]
    pub fn of_root(path: TreePath, rights: Rights) -> Self {
        let root = Place {
            name: TreePath::root(),
            path,
            rights,
        };
        Self {
            borders: vec![(root.path.clone(), Some(root.clone()))],
            root,
            folders: Vec::new(),
            standing: Vec::new(),
            displaced: Vec::new(),
            for_jobs: OnceLock::new(),
        }
    }

    /// Creates a view with folders, each of which has a name, perhaps a path, and rights.
    ///
    /// # Errors
    ///
    /// The reason, if two folders have one name or one directory. It names no path of the tree.
    pub(super) fn new(
        root: TreePath,
        rights: Rights,
        mut folders: Vec<(TreePath, Option<TreePath>, Rights)>,
    ) -> Result<Self, String> {
        let (mut view, mut covered) = (Self::of_root(root, rights), Vec::new());
        folders.sort_by(|first, second| first.0.cmp(&second.0));
        for (name, path, rights) in folders {
            let above = view.place_named(&name);
            if above.name == name {
                return Err(format!("two folders have the name {name}"));
            }
            let own_path = above.path_of(&name);
            let plain_path = view.root.path_of(&name);
            if path.is_none() && own_path != plain_path {
                let (name, path) = (name.clone(), plain_path);
                view.displaced.push(Place { name, path, rights });
            }
            let path = path.unwrap_or_else(|| own_path.clone());
            if let Some(other) = view.places().find(|other| other.path == path) {
                return Err(format!("{name} and {} would show the same directory", other.name));
            }
            let place = Place { name, path, rights };
            view.borders.push((place.path.clone(), Some(place.clone())));
            view.folders.push(place);
            covered.push(own_path);
        }
        covered.retain(|path| view.places().all(|place| place.path != *path));
        view.borders.extend(covered.into_iter().map(|path| (path, None)));
        view.borders.sort_by_key(|(path, _)| Reverse(path.depth()));
        let names = view.folders.iter().map(|folder| folder.name.clone());
        let names = names.flat_map(|name| std::iter::successors(Some(name), TreePath::parent));
        let mut names: Vec<_> = names.filter(|name| !name.is_root()).collect();
        names.sort();
        names.dedup();
        for name in names {
            let taken =
                || format!("another folder shows the directory {name}; name the folders below that one");
            let path = view.locate(&name).ok_or_else(taken)?;
            view.standing.push((name, path));
        }
        Ok(view)
    }

    /// Returns the path of the root in the tree.
    #[must_use]
    pub fn root(&self) -> &TreePath {
        &self.root.path
    }

    /// Returns the root, and then the folders by name.
    pub fn places(&self) -> impl DoubleEndedIterator<Item = &Place> + Clone {
        std::iter::once(&self.root).chain(&self.folders)
    }

    /// Returns the paths of the tree at which the account lacks a right that it has just above.
    pub fn restricted_paths(&self) -> impl Iterator<Item = &TreePath> {
        self.borders.iter().map(|(path, _)| path).filter(move |path| {
            let above = self.rights_at(path.parent().unwrap_or_default().as_str());
            !self.rights_at(path.as_str()).contains(above)
        })
    }

    /// Returns true if the account has a folder.
    #[must_use]
    pub fn has_folders(&self) -> bool {
        !self.folders.is_empty()
    }

    /// Returns the place with the longest name that a path of the account begins with.
    fn place_named(&self, named: &TreePath) -> &Place {
        let found = self
            .folders
            .iter()
            .rfind(|folder| named.starts_with(&folder.name));
        found.unwrap_or(&self.root)
    }

    /// Returns the place that contains a path of the tree; `None` if the account does not reach the path.
    #[must_use]
    pub fn place_of(&self, path: &str) -> Option<&Place> {
        let mut borders = self.borders.iter();
        borders
            .find(|(border, _)| below(path, border.as_str()).is_some())?
            .1
            .as_ref()
    }

    /// Returns the rights at a path of the tree.
    #[must_use]
    pub fn rights_at(&self, path: &str) -> Rights {
        self.place_of(path).map_or(Rights::NONE, |place| place.rights)
    }

    /// Returns the tree path for a path of the account; `None` if that entry appears as a folder elsewhere.
    #[must_use]
    pub fn locate(&self, named: &TreePath) -> Option<TreePath> {
        let place = self.place_named(named);
        let path = place.path_of(named);
        (self.place_of(path.as_str())?.name == place.name).then_some(path)
    }

    /// Returns a path of the tree as the account sees it; `None` if the account does not reach it.
    #[must_use]
    pub fn show<'p>(&self, path: &'p str) -> Option<Cow<'p, str>> {
        let place = self.place_of(path)?;
        Some(match below(path, place.path.as_str())? {
            "" => Cow::Owned(place.name.to_string()),
            rest if place.name.is_root() => Cow::Borrowed(rest),
            rest => Cow::Owned([place.name.as_str(), rest].concat()),
        })
    }

    /// Works like [`AccountView::show`] for a parsed path.
    #[must_use]
    pub fn name_of(&self, path: &TreePath) -> Option<TreePath> {
        self.show(path.as_str()).map(|name| TreePath::from_walk(&name))
    }

    /// Returns true for a folder or a directory above one, which appears even while it is missing.
    #[must_use]
    pub fn is_standing(&self, path: &TreePath) -> bool {
        self.standing.iter().any(|(_, standing)| standing == path)
    }

    /// Returns true if everything below a path of the tree belongs to the same place as the path.
    #[must_use]
    pub fn is_uniform(&self, path: &str) -> bool {
        self.borders_below(path).next().is_none()
    }

    fn borders_below(&self, path: &str) -> impl Iterator<Item = &(TreePath, Option<Place>)> {
        let path = path.trim_end_matches('/');
        self.borders.iter().filter(move |(border, _)| {
            let rest = border.as_str().strip_prefix(path);
            rest.is_some_and(|rest| rest.len() > 1 && rest.starts_with('/'))
        })
    }

    /// Returns the rights that hold at a tree path and on everything below it, also on hidden entries.
    #[must_use]
    pub fn rights_below(&self, path: &str) -> Rights {
        let limit = |all: Rights, (border, _): &(TreePath, _)| all.and(self.rights_at(border.as_str()));
        self.borders_below(path).fold(self.rights_at(path), limit)
    }

    /// Returns the tree paths of the entries that are hidden because a folder has their name.
    pub fn covered_paths(&self) -> impl Iterator<Item = &TreePath> {
        self.borders
            .iter()
            .filter(|(_, place)| place.is_none())
            .map(|(path, _)| path)
    }

    /// Returns the view of the account's jobs, in which all entries are [uncovered](Self::uncovered).
    #[must_use]
    pub fn for_jobs(&self) -> &Self {
        if self.covered_paths().next().is_none() {
            return self;
        }
        self.for_jobs.get_or_init(|| Box::new(self.uncovered(|_| true)))
    }

    /// Returns the view in which the chosen covered entries have the rights of their directory.
    ///
    /// A folder without a path still restricts its name in such an entry. The result serves only to compare rights:
    /// its translation of paths is not one to one.
    #[must_use]
    pub fn uncovered(&self, is_chosen: impl Fn(&TreePath) -> bool) -> Self {
        let mut view = self.clone();
        view.for_jobs.take();
        view.borders
            .retain(|(path, place)| place.is_some() || !is_chosen(path));
        for folder in &self.displaced {
            let path = folder.path.as_str();
            // A directory that another folder shows has the rights of that folder.
            if self.place_of(path).is_none() && view.place_of(path).is_some() {
                let rights = folder.rights.and(view.rights_at(path));
                view.borders.push((
                    folder.path.clone(),
                    Some(Place {
                        rights,
                        ..folder.clone()
                    }),
                ));
                view.borders.sort_by_key(|(path, _)| Reverse(path.depth()));
            }
        }
        view
    }

    /// Returns the rights that hold at a path of the tree, or in a folder that the account sees below it.
    #[must_use]
    pub fn rights_within(&self, path: &TreePath) -> Rights {
        let Some(name) = self.name_of(path) else {
            return Rights::NONE;
        };
        let inner = self
            .folders
            .iter()
            .filter(|folder| folder.name.starts_with(&name));
        inner.fold(self.rights_at(path.as_str()), |all, folder| all.or(folder.rights))
    }

    /// Returns the names in a directory whose stored entries the account does not see, in their order.
    ///
    /// A name has a path if a standing directory appears in the place of the entry.
    #[must_use]
    pub fn replaced_names(&self, directory: &TreePath) -> Vec<(&str, Option<&TreePath>)> {
        if self.is_uniform(directory.as_str()) {
            return Vec::new();
        }
        let named = self.name_of(directory);
        let standing = self.standing.iter().filter(|(name, _)| name.parent() == named);
        let standing = standing.filter_map(|(name, path)| Some((name.name()?, Some(path))));
        let borders = self.borders.iter().map(|(border, _)| border);
        let borders = borders.filter(|border| border.parent().as_ref() == Some(directory));
        let mut names: Vec<_> = standing
            .chain(borders.filter_map(|border| Some((border.name()?, None))))
            .collect();
        names.sort_by_key(|(name, path)| (*name, path.is_none()));
        names.dedup_by_key(|(name, _)| *name);
        names
    }

    /// Returns the paths of the tree at which `other` has a right that this view lacks, the shortest first.
    ///
    /// Rights change only at borders, so no other path needs a check.
    #[must_use]
    pub fn excess_of<'v>(&'v self, other: &'v Self) -> Vec<(&'v TreePath, Right)> {
        let borders = other.borders.iter().chain(&self.borders);
        let excess = borders.filter_map(|(path, _)| {
            let own = self.rights_at(path.as_str());
            let mut rights = other.rights_at(path.as_str()).iter();
            Some((path, rights.find(|right| !own.has(*right))?))
        });
        let mut excess: Vec<_> = excess.collect();
        excess.sort_by_key(|(path, _)| path.depth());
        excess
    }

    /// Returns a right that `other` or its jobs have beyond this view, with the path as `other` names it.
    ///
    /// Jobs keep their rights on covered entries, so covering a closed folder gives rights too.
    #[must_use]
    pub fn first_excess_of(&self, other: &Self) -> Option<(TreePath, Right)> {
        let first = |own: &Self, other: &Self| {
            let (path, right) = own.excess_of(other).first().copied()?;
            Some((other.name_of(path).unwrap_or_default(), right))
        };
        first(self, other).or_else(|| first(self.for_jobs(), other.for_jobs()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn path(max_depth: usize) -> impl Strategy<Value = TreePath> {
        prop::collection::vec("[ab]", 0..=max_depth).prop_map(|names| TreePath::from_walk(&names.join("/")))
    }

    fn rights() -> impl Strategy<Value = Rights> {
        prop::sample::subsequence(Right::ALL.to_vec(), 0..=7).prop_map(Rights::from)
    }

    fn view() -> impl Strategy<Value = AccountView> {
        let name = path(3).prop_filter("the root is no folder", |name| !name.is_root());
        let folders = prop::collection::vec((name, prop::option::of(path(3)), rights()), 0..4);
        (path(2), rights(), folders)
            .prop_filter_map("the folders contradict each other", |(root, rights, folders)| {
                AccountView::new(root, rights, folders).ok()
            })
    }

    proptest! {
        #[test]
        fn the_translation_is_one_to_one(view in view(), path in path(6)) {
            if let Some(located) = view.locate(&path) {
                prop_assert_eq!(view.rights_at(located.as_str()), view.place_named(&path).rights);
                prop_assert_eq!(view.name_of(&located), Some(path.clone()));
            }
            if let Some(name) = view.name_of(&path) {
                prop_assert_eq!(view.locate(&name), Some(path));
            }
        }

        #[test]
        fn rights_below_a_path_hold_for_everything_in_it(view in view(), top in path(3), rest in path(4)) {
            let rights = view.rights_at(top.join(&rest).as_str());
            prop_assert!(rights.contains(view.rights_below(top.as_str())));
            prop_assert!(!view.is_uniform(top.as_str()) || rights == view.rights_at(top.as_str()));
        }

        #[test]
        fn a_view_without_excess_has_no_more_rights(view in view(), other in view(), path in path(7)) {
            let is_covered = view.rights_at(path.as_str()).contains(other.rights_at(path.as_str()));
            prop_assert!(is_covered || !view.excess_of(&other).is_empty());
        }
    }
}
