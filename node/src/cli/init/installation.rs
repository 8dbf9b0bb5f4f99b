//! The configuration files of a machine, for commands that rewrite them.

use std::path::{Path, PathBuf};

use filegrid_common::authority_directory::OPERATOR;
use filegrid_common::config_loader::INSTALLED;
use filegrid_common::rpc::{Destination, Identity, identities_of};
use filegrid_meta::config;
use filegrid_meta::config_files::listed;
use filegrid_meta::member_list::MemberList;
use serde_json::Value;

use super::cluster::read;
use super::config_file::{self, ConfigFile};
use super::print;
use crate::config::RawConfig;

/// Data directory that the package's unit gives the member, whatever its configuration says.
const INSTALLED_MEMBER_DATA: &str = "/var/lib/filegrid-meta";

/// Returns the host of an address such as `[fd00::1]:8090`.
pub(super) fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// A configuration file with its unsaved changes. Its comments and other keys stay as they are.
pub(super) struct EditedFile {
    pub path: PathBuf,
    text: ConfigFile,
    values: serde_json::Map<String, Value>,
    is_changed: bool,
}

impl EditedFile {
    /// Opens the first of some files that exists.
    fn open<const N: usize>(paths: [PathBuf; N]) -> Result<Option<Self>, String> {
        let Some(path) = paths.into_iter().find(|path| path.exists()) else {
            return Ok(None);
        };
        let text = read(&path)?;
        // The whole error would quote the line, which may contain a password.
        let values = toml::from_str(&text);
        let values =
            values.map_err(|error| format!("cannot parse {}: {}", path.display(), error.message()))?;
        Ok(Some(Self {
            path,
            text: ConfigFile::parse(text)?,
            values,
            is_changed: false,
        }))
    }

    pub(super) fn get(&self, key: &str) -> Option<&Value> {
        self.values.get(key)
    }

    /// Returns a text, unless it is missing or empty.
    pub(super) fn text(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str().filter(|text| !text.is_empty())
    }

    /// Returns the members in a list.
    pub(super) fn members(&self, key: &str) -> Result<Vec<Destination>, String> {
        let items = self.get(key).and_then(Value::as_array).into_iter().flatten();
        let texts: Vec<_> = items.filter_map(Value::as_str).map(str::to_owned).collect();
        config::members(&texts).map_err(|error| format!("cannot use {}: {error}", self.path.display()))
    }

    /// Returns the name of the cluster.
    pub(super) fn cluster(&self, key: &str) -> String {
        self.text(key)
            .map_or_else(|| config::Raw::default().cluster, str::to_owned)
    }

    pub(super) fn set(&mut self, key: &str, value: impl Into<Value>) {
        let value = value.into();
        if self.get(key) != Some(&value) {
            self.text.set(key, value.clone(), "");
            self.values.insert(key.to_owned(), value);
            self.is_changed = true;
        }
    }

    pub(super) fn set_members<'a>(&mut self, key: &str, members: impl IntoIterator<Item = &'a Destination>) {
        self.set(key, members.into_iter().map(listed).collect::<Vec<_>>());
    }

    pub(super) fn remove(&mut self, key: &str) {
        if self.values.remove(key).is_some() {
            self.text.remove(key);
            self.is_changed = true;
        }
    }

    /// Replaces the file atomically if it has changed, and says so.
    pub(super) fn save(&mut self) -> Result<(), String> {
        if std::mem::take(&mut self.is_changed) {
            config_file::replace(&self.path, self.text.as_str())?;
            print(format_args!("Wrote {}", self.path.display()));
        }
        Ok(())
    }

    /// Returns a path of a setting. The guides start each process in the directory of its configuration.
    fn resolve(&self, path: impl AsRef<Path>) -> PathBuf {
        self.path.parent().unwrap_or(Path::new("")).join(path)
    }
}

/// Configurations of the node, the member and `filegridctl`, as far as the machine has them.
pub(super) struct Installation {
    pub node: Option<EditedFile>,
    pub member: Option<EditedFile>,
    pub operator: Option<EditedFile>,
    /// `DATA` of the node.
    pub data: Option<PathBuf>,
}

impl Installation {
    /// Opens the files beside the path of the node's configuration. `data` overrides the node's setting.
    pub(super) fn open(file: &Path, data: Option<PathBuf>) -> Result<Self, String> {
        let beside = |name: &str| file.with_file_name(name);
        let (member, operator) = ("filegrid-meta.toml", "filegridctl.toml");
        let node = EditedFile::open([file.to_owned()])?;
        let configured = node.as_ref().map(|node| match node.text("data") {
            Some(data) => node.resolve(data),
            None => node.resolve(RawConfig::default().data),
        });
        Ok(Self {
            data: data.or(configured),
            node,
            member: EditedFile::open([beside("member").join(member), beside(member)])?,
            operator: EditedFile::open([beside("cluster").join(OPERATOR).join(operator), beside(operator)])?,
        })
    }

    /// Returns the further disks of the node.
    pub(super) fn more_data(&self) -> Vec<PathBuf> {
        let Some(file) = &self.node else {
            return Vec::new();
        };
        let items = file.get("more_data").and_then(Value::as_array);
        let paths = items.into_iter().flatten().filter_map(Value::as_str);
        paths.map(|path| file.resolve(path)).collect()
    }

    /// Returns the ID in the certificate of the node.
    pub(super) fn certified_node(&self) -> Option<u64> {
        let file = self.node.as_ref()?;
        let identities = identities_of(&file.resolve(file.text("metadata_tls_certificate")?));
        identities.ok()?.iter().find_map(Identity::node_id)
    }

    /// Returns the member of this machine, with the address that it tells the others.
    pub(super) fn own_member(&self) -> Result<Option<Destination>, String> {
        let (Some(file), defaults) = (&self.member, config::Raw::default()) else {
            return Ok(None);
        };
        let member = file.get("id").and_then(Value::as_u64).unwrap_or(defaults.id);
        let founders = file.members("members")?;
        let founder = founders.iter().find(|one| one.member == member);
        let address = file.text("advertise").or(founder.map(|one| one.address.as_str()));
        let address = address
            .or(file.text("listen"))
            .unwrap_or(&defaults.listen)
            .to_owned();
        Ok(Some(Destination { member, address }))
    }

    /// Returns the data directory of the member, if that has run.
    pub(super) fn member_data(&self) -> Option<PathBuf> {
        let file = self.member.as_ref()?;
        let configured = file
            .text("data")
            .map_or_else(|| config::Raw::default().data, PathBuf::from);
        let installed = file
            .path
            .starts_with(INSTALLED)
            .then(|| INSTALLED_MEMBER_DATA.into());
        let mut places = installed.into_iter().chain([file.resolve(configured)]);
        places.find(|data| data.join("lock").exists() || data.join("rows").exists())
    }

    /// Returns the members that a process of this machine remembers, or else all that are configured.
    pub(super) fn known_members(&self) -> Result<Vec<Destination>, String> {
        let in_data = |data: Option<PathBuf>| data.map(|data| MemberList::in_data(&data));
        let of_operator = self.operator.as_ref().map(|file| MemberList::beside(&file.path));
        let sources = [
            (&self.node, "metadata_", in_data(self.data.clone())),
            (&self.member, "", in_data(self.member_data())),
            (&self.operator, "", of_operator),
        ];
        let (mut remembered, mut all) = (None, Vec::new());
        for (file, prefix, list) in sources {
            let Some(file) = file else { continue };
            let configured = [file.members(&format!("{prefix}members"))?, file.members("join")?].concat();
            let (list, cluster) = (
                list.and_then(|path| MemberList::read(&path)),
                format!("{prefix}cluster"),
            );
            remembered =
                remembered.or(list.and_then(|list| list.members_for(&file.cluster(&cluster), &configured)));
            all.extend(configured);
        }
        let own = self.own_member()?;
        let mut members: Vec<_> = remembered.unwrap_or(all).into_iter().chain(own).collect();
        // The sort is stable, so the first address of each member stays.
        members.sort_by_key(|one| one.member);
        members.dedup_by_key(|one| one.member);
        Ok(members)
    }

    /// Saves all files, that of the member last.
    pub(super) fn save(&mut self) -> Result<(), String> {
        let files = [&mut self.node, &mut self.operator, &mut self.member];
        files.into_iter().flatten().try_for_each(EditedFile::save)
    }

    /// Prints how to put the saved files into effect.
    pub(super) fn print_restart(&self) {
        let programs = [(&self.member, "filegrid-meta"), (&self.node, "filegrid")];
        let programs = programs
            .into_iter()
            .filter_map(|(file, name)| Some((file.as_ref()?, name)));
        let (files, names): (Vec<_>, Vec<_>) = programs.unzip();
        match files.first() {
            Some(file) if file.path.starts_with(INSTALLED) => {
                print(format_args!(
                    "Restart:\n  sudo systemctl restart {}",
                    names.join(" ")
                ));
            }
            Some(_) => print(format_args!("Restart {} on this machine.", names.join(" and "))),
            None => {}
        }
    }
}
