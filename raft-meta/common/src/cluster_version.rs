//! Protocol levels of processes, and the cluster version: the level that all of them must have.
//!
//! The registry stores the cluster version, which only rises. No command above it enters the Raft log, so every
//! process can be rolled back to that version. `docs/reasons/cluster.md` explains who raises it.

use std::fmt;
use std::str::FromStr;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Protocol level: the commands, rows and fields that a process understands.
///
/// A level is named after the `MAJOR.MINOR` of the release that has introduced it, and JSON has it as such a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Level {
    major: u16,
    minor: u16,
}

impl Level {
    /// Level of 0.2.0, the oldest release that a probe identifies.
    pub const V0_2: Self = Self { major: 0, minor: 2 };
    /// Adds groups, authors of changes, configurations, second factors and further kinds of resources.
    pub const V0_3: Self = Self { major: 0, minor: 3 };
    /// Adds the cluster version, and the reports of levels.
    pub const V0_4: Self = Self { major: 0, minor: 4 };
    /// Adds versions that flows hold, and the events of decisions, replaced files and reminders.
    pub const V0_5: Self = Self { major: 0, minor: 5 };
    /// Adds roles, LDAP directories, and the modification times of the objects of bucket mirrors.
    pub const V0_6: Self = Self { major: 0, minor: 6 };

    /// Level of this program.
    pub const OWN: Self = Self::V0_6;
    /// Version of a cluster whose registry stores none.
    pub const BASE: Self = Self::V0_3;

    /// Decodes a level that the cluster requires.
    ///
    /// A process below it must not continue, so that is an error.
    pub(crate) fn deserialize_required<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let level = Self::deserialize(from)?;
        if level > Self::OWN {
            return Err(D::Error::custom(format!(
                "the cluster version is {level}, and this program has the level {}",
                Self::OWN
            )));
        }
        Ok(level)
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

impl FromStr for Level {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let level = text.split_once('.').and_then(|(major, minor)| {
            Some(Self {
                major: major.parse().ok()?,
                minor: minor.parse().ok()?,
            })
        });
        level.ok_or_else(|| format!("{text:?} is not a protocol level, such as 0.4"))
    }
}

impl Serialize for Level {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Level {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_ordered_by_their_numbers() {
        let level = |text: &str| text.parse::<Level>().unwrap();
        assert_eq!(level("0.4"), Level::V0_4);
        assert!(level("0.9") < level("0.10") && level("0.10") < level("1.0"));
        for wrong in ["", "4", "0.4.0", "0.x"] {
            assert!(wrong.parse::<Level>().is_err(), "{wrong}");
        }
    }

    /// This program must open a data directory that is marked with the release of its level.
    #[test]
    fn the_own_level_is_not_above_this_release() {
        let release = concat!(
            env!("CARGO_PKG_VERSION_MAJOR"),
            ".",
            env!("CARGO_PKG_VERSION_MINOR")
        );
        assert!(Level::OWN <= release.parse().unwrap());
    }
}
