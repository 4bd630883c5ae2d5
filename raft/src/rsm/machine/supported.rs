//! The versions that this binary can run, and how they relate to those in a log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use traitwire::log::Excerpt;

use super::version::{MACHINERY, NEWEST_RSM, TABLE, Versions};
use crate::rsm::RawStateMachine;
use crate::services::rsm::VersionInfo;

/// Traitwire's own versions. The log of any release can be replayed.
const RSM_VERSIONS: RangeInclusive<u32> = 1..=NEWEST_RSM;

/// A table is a map in memory with version 1, and on disk with version 2.
const TABLE_VERSIONS: RangeInclusive<u32> = 1..=2;

/// The versions that this binary can run: of Traitwire itself, of its services, and of its tables.
#[derive(Clone, Debug)]
pub(crate) struct SupportedVersions {
    /// Traitwire's own range first, and then that of each service.
    ranges: Vec<(&'static str, RangeInclusive<u32>)>,
    fields: Fields,
}

/// The fields of an initial state, by the names that their versions would have as tables, such as `table:jobs.open`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fields {
    /// With the types of the rows of each.
    pub(crate) tables: BTreeMap<String, &'static str>,
    pub(crate) others: BTreeSet<String>,
    /// The fields of the states themselves, by names such as `jobs.open`.
    pub(crate) outermost: BTreeSet<String>,
}

impl SupportedVersions {
    /// Takes the name of each service and the versions that it can run. `with_fields` adds the tables.
    pub(crate) fn new(services: Vec<(&'static str, RangeInclusive<u32>)>) -> Self {
        // `MACHINERY` is `rsm`, the name of Traitwire's own version.
        let mut ranges = vec![(MACHINERY, RSM_VERSIONS)];
        for service in services {
            // Services with the same prefix have the same name here, and are listed once. A user's service named `rsm`
            // is left out while it has only version 1, so that it does not clash with Traitwire's own entry.
            if !ranges.contains(&service) && service != (MACHINERY, 1..=1) {
                ranges.push(service);
            }
        }
        Self { ranges, fields: Fields::default() }
    }

    pub(crate) fn with_fields(self, fields: Fields) -> Self {
        Self { fields, ..self }
    }

    pub(crate) fn has_tables(&self) -> bool {
        !self.fields.tables.is_empty()
    }

    /// The tables of the initial state, by names such as `jobs.open`.
    pub(crate) fn tables(&self) -> impl Iterator<Item = &str> {
        self.fields.tables.keys().map(|name| name.trim_start_matches(TABLE))
    }

    /// Whether the initial state has the table whose version has this name, such as `table:jobs.open`.
    pub(crate) fn has_table(&self, name: &str) -> bool {
        let own_name = self.fields.tables.get(name).map(|row_type| self.table_name(row_type));
        // Tables with the same types share one name in digests.
        own_name.is_some_and(|own_name| own_name == name)
    }

    /// Those tables, and the other fields of the states themselves. A table may come twice.
    pub(crate) fn named_fields(&self) -> impl Iterator<Item = &str> {
        self.tables().chain(self.fields.outermost.iter().map(String::as_str))
    }

    /// Whether the initial state has a table or another field with a name such as `jobs.open`, at any depth.
    pub(crate) fn has_field(&self, name: &str) -> bool {
        self.named_fields().any(|field| field == name) || self.fields.others.contains(&format!("{TABLE}{name}"))
    }

    /// Names the tables whose rows have these types, such as `table:jobs.open`, or else the types themselves.
    pub(crate) fn table_name(&self, row_type: &str) -> String {
        let tables = self.fields.tables.iter().filter(|(_, its_type)| **its_type == row_type);
        let names: Vec<&str> = tables.map(|(name, _)| name.trim_start_matches(TABLE)).collect();
        if names.is_empty() { format!("{TABLE}{row_type}") } else { format!("{TABLE}{}", names.join(" or ")) }
    }

    /// Whether other members may still have maps in place of all tables, because no table has a version in the log.
    pub(crate) fn may_meet_maps(&self, log: &Versions) -> bool {
        self.has_tables() && !log.iter().any(|(name, _)| name.starts_with(TABLE))
    }

    /// Whether new tables may go to the disk. A table that the initial state lacks has no version of its own, so they
    /// wait until all tables and services are upgraded.
    pub(crate) fn stores_tables(&self, log: &Versions) -> bool {
        let mut users_versions = self.all().filter(|(name, _)| *name != MACHINERY);
        log.rules().has_stored_tables && users_versions.all(|(name, range)| log.get(name) >= *range.end())
    }

    /// Whether a log has the newest version of everything.
    pub(crate) fn are_reached_by(&self, log: &Versions) -> bool {
        self.all().all(|(name, range)| log.get(name) >= *range.end())
    }

    /// Whether a log has the newest version of each service.
    pub(crate) fn are_services_reached_by(&self, log: &Versions) -> bool {
        self.ranges.iter().skip(1).all(|(name, range)| log.get(name) >= *range.end())
    }

    /// Each name with its range: `rsm`, the tables, and the services.
    fn all(&self) -> impl Iterator<Item = (&str, RangeInclusive<u32>)> {
        let tables = self.fields.tables.keys().map(|name| (name.as_str(), TABLE_VERSIONS));
        let (rsm, services) = self.ranges.split_at(1);
        rsm.iter().cloned().chain(tables).chain(services.iter().cloned())
    }

    /// Checks that each name has one range of versions, which begins at 1 or later.
    pub(crate) fn check(&self) -> Result<(), String> {
        for (position, (name, versions)) in self.ranges.iter().enumerate() {
            if self.ranges[..position].iter().any(|(earlier, _)| earlier == name) {
                return Err(format!("two services have the name `{name}`: give them the same `version` and `oldest`"));
            }
            if versions.is_empty() || *versions.start() == 0 {
                return Err(format!("`{name}` has the versions {versions:?}: they begin at 1 or later, oldest first"));
            }
        }
        Ok(())
    }

    /// The names of the services.
    pub(crate) fn services(&self) -> impl Iterator<Item = &'static str> {
        self.ranges.iter().skip(1).map(|(name, _)| *name)
    }

    pub(crate) fn newest(&self) -> Versions {
        let newest: BTreeMap<_, _> = self.all().map(|(name, range)| (name.to_owned(), *range.end())).collect();
        newest.into()
    }

    /// The first step from the versions of a log towards those of this binary that `is_allowed` accepts: a name, and
    /// its next version.
    pub(crate) fn next(&self, log: &Versions, is_allowed: impl Fn(&str, u32) -> bool) -> Option<(&str, u32)> {
        // Tables come last. If an upgrade method fails, the previous release can then return although it has maps.
        let others = self.all().filter(|(name, _)| !name.starts_with(TABLE));
        for (name, range) in others.chain(self.all().filter(|(name, _)| name.starts_with(TABLE))) {
            let current = log.get(name);
            if current < *range.end() && is_allowed(name, current + 1) {
                return Some((name, current + 1));
            }
        }
        None
    }

    /// Checks that this binary can work on a state with these versions: none is too new, and none too old.
    pub(crate) fn can_run(&self, log: &Versions) -> Result<(), VersionMismatch> {
        for (name, version) in log.iter() {
            // This fails if the version is too new. The next loop finds those that are too old.
            self.knows(name, version)?;
        }
        for (name, range) in &self.ranges {
            let version = log.get(name);
            let oldest = *range.start();
            if version < oldest {
                return Err(VersionMismatch::TooOld { name: (*name).to_owned(), version, oldest });
            }
        }
        Ok(())
    }

    /// Checks that a version in the log is not too new for this binary, and that a table in the log has not become
    /// another type of field.
    pub(crate) fn knows(&self, name: &str, version: u32) -> Result<(), VersionMismatch> {
        if self.fields.others.contains(name) && !self.fields.tables.contains_key(name) {
            return Err(VersionMismatch::NoLongerTable { name: name.to_owned() });
        }
        let newest = match self.ranges.iter().find(|(known, _)| *known == name) {
            Some((_, range)) => *range.end(),
            // This binary need not have the table. Whether it may drop its rows is a check of its own.
            None if name.starts_with(TABLE) => *TABLE_VERSIONS.end(),
            // Version 1 is the same as having no version.
            None if version <= 1 => return Ok(()),
            None => return Err(VersionMismatch::NoSuchService { name: name.to_owned(), version }),
        };
        if version > newest {
            return Err(VersionMismatch::TooNew { name: name.to_owned(), version, newest });
        }
        Ok(())
    }

    /// The versions of this binary beside those of a log.
    pub(crate) fn beside(&self, log: &Versions) -> Vec<VersionInfo> {
        let info = |(name, versions): (&str, RangeInclusive<u32>)| {
            VersionInfo::new(name.to_owned(), log.get(name), *versions.start(), *versions.end())
        };
        self.all().map(info).collect()
    }
}

/// Why a binary cannot work on data with some version. Each text tells the operator what to do.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum VersionMismatch {
    #[error(
        "the data holds version {version} of `{name}`, and this binary has dropped the rules before version {oldest} \
         (`oldest`). Start a binary that still has them, and let the cluster raise its version first"
    )]
    TooOld { name: String, version: u32, oldest: u32 },
    #[error(
        "the data has version {version} of `{}`, and this binary has version {newest}. A version cannot be taken back: \
         start a binary with version {version} or later",
        Excerpt(name)
    )]
    TooNew { name: String, version: u32, newest: u32 },
    #[error(
        "the data has version {version} of `{}`, and this binary has no such service. Use the binary of that service",
        Excerpt(name)
    )]
    NoSuchService { name: String, version: u32 },
    #[error(
        "the data has `{name}` on disk, and this binary has another type there. Start a binary in which it is a \
         `Table` or a `TableSet`: only a field with a new name can take the rows back into memory"
    )]
    NoLongerTable { name: String },
}

/// The versions that a binary with the state machine `M` can run, each beside the version of a new cluster.
pub fn program_versions<M: RawStateMachine>() -> Vec<VersionInfo> {
    let supported = SupportedVersions::new(M::service_versions());
    supported.beside(&supported.newest())
}

#[cfg(test)]
mod tests {
    use super::VersionMismatch::{NoSuchService, TooNew, TooOld};
    use super::*;

    fn log(versions: &[(&str, u32)]) -> Versions {
        versions.iter().map(|(name, version)| ((*name).to_owned(), *version)).collect::<BTreeMap<_, _>>().into()
    }

    fn program() -> SupportedVersions {
        let ranges = vec![(MACHINERY, 1..=2), ("seats", 2..=4), ("names", 1..=2)];
        SupportedVersions { ranges, fields: Fields::default() }
    }

    #[test]
    fn a_program_runs_the_versions_from_its_oldest_to_its_own() {
        assert_eq!(program().can_run(&log(&[("seats", 2)])), Ok(()));
        assert_eq!(program().can_run(&program().newest()), Ok(()));
        for (versions, expected) in [
            (log(&[]), TooOld { name: "seats".into(), version: 1, oldest: 2 }),
            (log(&[("seats", 5)]), TooNew { name: "seats".into(), version: 5, newest: 4 }),
            (log(&[("seats", 2), ("rsm", 3)]), TooNew { name: "rsm".into(), version: 3, newest: 2 }),
            (log(&[("seats", 2), ("rooms", 2)]), NoSuchService { name: "rooms".into(), version: 2 }),
        ] {
            assert_eq!(program().can_run(&versions), Err(expected));
        }
    }

    #[test]
    fn versions_rise_one_step_at_a_time_and_each_by_itself() {
        let now = log(&[("rsm", 2), ("seats", 2)]);
        assert_eq!(program().next(&now, |_, _| true), Some(("seats", 3)));
        assert_eq!(program().next(&now, |name, _| name != "seats"), Some(("names", 2)));
        assert_eq!(program().next(&program().newest(), |_, _| true), None);
    }

    #[test]
    fn a_name_has_one_range_of_versions() {
        assert_eq!(program().check(), Ok(()));
        assert!(SupportedVersions::new(vec![("a", 1..=2), ("a", 1..=1)]).check().unwrap_err().contains("two services"));
        assert!(SupportedVersions::new(vec![("a", 0..=2)]).check().is_err());
    }
}
