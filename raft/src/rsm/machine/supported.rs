//! The versions that a program can run.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::version::{MACHINERY, TABLE, Versions};
use crate::rsm::RawStateMachine;
use crate::services::rsm::VersionInfo;

/// The versions of the machinery that this program runs.
///
/// | version | what it adds |
/// |---|---|
/// | 1 | |
/// | 2 | entries and heads of snapshots of format 2, digests of format 2, void commands, states in CBOR |
/// | 3 | entries and heads of snapshots of format 3: callers, dates, timers and events |
/// | 4 | entries and heads of snapshots of format 4: see [`Versions::has_format_4`] |
const MACHINERY_VERSIONS: RangeInclusive<u32> = 1..=4;

/// The versions that a program can run: of the machinery, of its services, and of its tables.
#[derive(Clone, Debug)]
pub(crate) struct SupportedVersions(Vec<(&'static str, RangeInclusive<u32>)>, Fields);

/// The fields of an initial state by the names that they have as tables.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fields {
    pub(crate) tables: BTreeSet<String>,
    pub(crate) others: BTreeSet<String>,
}

const TABLE_VERSIONS: RangeInclusive<u32> = 1..=2;

impl SupportedVersions {
    pub(crate) fn new(services: Vec<(&'static str, RangeInclusive<u32>)>) -> Self {
        let mut all = vec![(MACHINERY, MACHINERY_VERSIONS)];
        for service in services {
            // Services with one prefix share a version. A name without versions does not matter.
            if !all.contains(&service) && service != (MACHINERY, 1..=1) {
                all.push(service);
            }
        }
        Self(all, Fields::default())
    }

    pub(crate) fn with_fields(self, fields: Fields) -> Self {
        Self(self.0, fields)
    }

    pub(crate) fn has_tables(&self) -> bool {
        !self.1.tables.is_empty()
    }

    /// Whether other members may have maps in place of all tables.
    pub(crate) fn may_meet_maps(&self, log: &Versions) -> bool {
        self.has_tables() && !log.iter().any(|(name, _)| name.starts_with(TABLE))
    }

    /// Whether all members know every table of this program, so that new ones may go to the disk.
    pub(crate) fn stores_tables(&self, log: &Versions) -> bool {
        self.next(log, |_, _| true).is_none()
    }

    fn all(&self) -> impl Iterator<Item = (&str, RangeInclusive<u32>)> {
        let tables = self.1.tables.iter().map(|name| (name.as_str(), TABLE_VERSIONS));
        // Tables rise before services, whose upgrade methods may fill them.
        let (machinery, services) = self.0.split_at(1);
        machinery.iter().cloned().chain(tables).chain(services.iter().cloned())
    }

    /// Checks that each name has one range of versions, which begins at 1 or later.
    pub(crate) fn check(&self) -> Result<(), String> {
        for (place, (name, versions)) in self.0.iter().enumerate() {
            if self.0[..place].iter().any(|(earlier, _)| earlier == name) {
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
        self.0.iter().skip(1).map(|(name, _)| *name)
    }

    pub(crate) fn newest(&self) -> Versions {
        self.all().map(|(name, versions)| (name.to_owned(), *versions.end())).collect::<BTreeMap<_, _>>().into()
    }

    /// The first step from the versions of a log towards those of this program that `is_allowed` accepts.
    pub(crate) fn next(&self, log: &Versions, is_allowed: impl Fn(&str, u32) -> bool) -> Option<(&str, u32)> {
        let steps = self.all().filter(|(name, versions)| log.get(name) < *versions.end());
        steps.map(|(name, _)| (name, log.get(name) + 1)).find(|(name, to)| is_allowed(name, *to))
    }

    /// Checks that this program can work on a state with these versions.
    pub(crate) fn can_run(&self, log: &Versions) -> Result<(), String> {
        log.iter().try_for_each(|(name, version)| self.knows(name, version))?;
        match self.0.iter().find(|(name, versions)| log.get(name) < *versions.start()) {
            None => Ok(()),
            Some((name, versions)) => Err(format!(
                "the data holds version {} of `{name}`, and this binary has dropped the rules before version {} \
                 (`oldest`). Start a binary that still has them, and let the cluster raise its version first",
                log.get(name),
                versions.start()
            )),
        }
    }

    /// Checks that this program is not older than a version.
    pub(crate) fn knows(&self, name: &str, version: u32) -> Result<(), String> {
        if self.1.others.contains(name) && !self.1.tables.contains(name) {
            return Err(format!(
                "the data has `{name}` on disk, and this binary has another type there. Start a binary in which it \
                 is a `Table` or a `TableSet`: only a field with a new name can take the rows back into memory"
            ));
        }
        // A table may be dropped like any other field.
        let unlisted = if name.starts_with(TABLE) { *TABLE_VERSIONS.end() } else { 1 };
        let listed = self.0.iter().find(|(known, _)| *known == name).map(|(_, versions)| *versions.end());
        let (newest, is_unknown) = (listed.unwrap_or(unlisted), listed.is_none() && !name.starts_with(TABLE));
        if version <= newest {
            return Ok(());
        }
        let name = traitwire::log::Excerpt(name);
        if is_unknown {
            return Err(format!(
                "the data has version {version} of `{name}`, and this binary has no such service. Use the binary of \
                 that service"
            ));
        }
        Err(format!(
            "the data has version {version} of `{name}`, and this binary has version {newest}. A version cannot be \
             taken back: start a binary with version {version} or later"
        ))
    }

    /// The versions of this program beside those of a log.
    pub(crate) fn beside(&self, log: &Versions) -> Vec<VersionInfo> {
        let info = |(name, versions): (&str, RangeInclusive<u32>)| VersionInfo {
            name: name.to_owned(),
            version: log.get(name),
            oldest: *versions.start(),
            newest: *versions.end(),
        };
        self.all().map(info).collect()
    }
}

/// The versions that a program with the state machine `M` can run, each beside the version of a new cluster.
pub fn program_versions<M: RawStateMachine>() -> Vec<VersionInfo> {
    let program = SupportedVersions::new(M::service_versions());
    program.beside(&program.newest())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(versions: &[(&str, u32)]) -> Versions {
        versions.iter().map(|(name, version)| ((*name).to_owned(), *version)).collect::<BTreeMap<_, _>>().into()
    }

    fn program() -> SupportedVersions {
        SupportedVersions(vec![(MACHINERY, 1..=2), ("seats", 2..=4), ("names", 1..=2)], Fields::default())
    }

    #[test]
    fn a_program_runs_the_versions_from_its_oldest_to_its_own() {
        assert_eq!(program().can_run(&log(&[("seats", 2)])), Ok(()));
        assert_eq!(program().can_run(&program().newest()), Ok(()));
        for (versions, said) in [
            (log(&[]), "version 1 of `seats`, and this binary has dropped the rules before version 2"),
            (log(&[("seats", 5)]), "version 5 of `seats`, and this binary has version 4"),
            (log(&[("seats", 2), ("rsm", 3)]), "version 3 of `rsm`, and this binary has version 2"),
            (log(&[("seats", 2), ("rooms", 2)]), "version 2 of `rooms`, and this binary has no such service"),
        ] {
            let refused = program().can_run(&versions).unwrap_err();
            assert!(refused.contains(said), "{refused}");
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
