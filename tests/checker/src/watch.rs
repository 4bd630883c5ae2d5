//! The guarantees of watches, checked on what watchers receive.
//!
//! A [`WatchRecord`] takes the reports of one watcher, across all of its connections, and checks what a single stream
//! can show. [`check_together`] compares the records of several watchers.

use std::collections::BTreeMap;
use std::fmt;

use traitwire_kv::services::kv::KeyRange;
use traitwire_kv::services::watch::{Change, ChangeKind, Changes};

use crate::Version;

/// A guarantee of watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WatchRule {
    /// Revisions never go back.
    Ordered,
    /// A change comes once.
    Unique,
    /// No change of a watched key is missing, and no other key is reported.
    Reliable,
    /// All changes of one revision come in one report.
    Atomic,
    /// After a broken connection, the stream continues after the last revision that was reported.
    Resumable,
    /// A report names a revision up to which everything has been reported.
    Progress,
}

/// A guarantee that was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchViolation {
    /// The guarantee.
    pub rule: WatchRule,
    /// What has happened.
    pub what: String,
}

impl fmt::Display for WatchViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { rule, what } = self;
        write!(f, "a watch is not {rule:?}: {what}")
    }
}

impl std::error::Error for WatchViolation {}

fn ensure(condition: bool, rule: WatchRule, what: impl FnOnce() -> String) -> Result<(), WatchViolation> {
    if condition { Ok(()) } else { Err(WatchViolation { rule, what: what() }) }
}

/// What one watcher knows from its reports.
#[derive(Clone, Debug, Default)]
pub struct WatchRecord {
    ranges: Vec<KeyRange>,
    /// The current keys, as far as they were reported.
    keys: BTreeMap<String, (String, Version)>,
    /// Whether `keys` has all keys, because the watcher began with the current ones.
    is_complete: bool,
    /// Everything up to here was reported; `None` while the first keys come.
    revision: Option<u64>,
    parts: Vec<Part>,
    is_resumed: bool,
}

/// All changes between two revisions. A watcher that begins again with the current keys has several of these, which can
/// overlap: it may continue at a node that is behind.
#[derive(Clone, Debug)]
struct Part {
    after: u64,
    end: u64,
    changes: Vec<Change>,
}

impl Part {
    fn begin(revision: u64) -> Self {
        Self { after: revision, end: revision, changes: Vec::new() }
    }
}

impl WatchRecord {
    /// The record of a watcher that begins with the current keys in these ranges, or with all keys if there are none.
    pub fn new(ranges: Vec<KeyRange>) -> Self {
        Self { ranges, ..Self::default() }
    }

    /// The record of a watcher that begins after a revision.
    pub fn after(ranges: Vec<KeyRange>, revision: u64) -> Self {
        Self { ranges, revision: Some(revision), parts: vec![Part::begin(revision)], ..Self::default() }
    }

    /// The revision from which the watcher can continue.
    pub fn revision(&self) -> Option<u64> {
        self.revision
    }

    /// The current keys with their values and versions.
    pub fn keys(&self) -> &BTreeMap<String, (String, Version)> {
        &self.keys
    }

    /// Notes that the watcher continues with a new stream.
    pub fn resume(&mut self) {
        if self.revision.is_none() {
            // It begins again with the current keys.
            self.keys.clear();
        }
        self.is_resumed = true;
    }

    /// Notes that the watcher cannot continue, and begins again with the current keys.
    pub fn forget(&mut self) {
        self.revision = None;
        self.is_complete = false;
    }

    /// Takes the next report.
    ///
    /// # Errors
    /// If it breaks a guarantee.
    pub fn take(&mut self, report: &Changes) -> Result<(), WatchViolation> {
        let checked = self.check(report);
        if checked.is_ok() {
            self.is_resumed = false;
        }
        checked.map_err(|violation| {
            let rule = if self.is_resumed { WatchRule::Resumable } else { violation.rule };
            WatchViolation { rule, ..violation }
        })
    }

    fn check(&mut self, Changes { revision, restart, changes }: &Changes) -> Result<(), WatchViolation> {
        use WatchRule::{Atomic, Ordered, Progress, Reliable, Unique};

        if *restart {
            self.keys.clear();
            self.revision = None;
        }
        let before = self.revision;
        if let Some(before) = before {
            let Some(revision) = *revision else {
                return ensure(false, Progress, || format!("a report after {before} names no revision"));
            };
            ensure(revision >= before, Progress, || format!("{revision} comes after {before}"))?;
        }
        let mut last = before.unwrap_or_default();
        for change in changes.iter() {
            let Change { revision: at, kind, key, value, version, previous } = change;
            let shown = || format!("{change:?}");
            ensure(self.watches(key), Reliable, || format!("{} is not watched", shown()))?;
            ensure(revision.is_none_or(|revision| *at <= revision), Progress, || {
                format!("{} is in a report up to {revision:?}", shown())
            })?;
            let is_put = *kind == ChangeKind::Put;
            ensure(value.is_some() == is_put && is_put == (*version > 0), Reliable, || {
                format!("{} contradicts itself", shown())
            })?;
            let known = self.keys.get(key);
            if let Some(before) = before {
                // A part of that revision was in an earlier report.
                ensure(*at != before, Atomic, || format!("{} comes after a report up to {before}", shown()))?;
                ensure(*at >= last, Ordered, || format!("{} comes after revision {last}", shown()))?;
                last = *at;
                let held = known.map_or(0, |(_, version)| *version);
                if known.is_some() || self.is_complete {
                    ensure(*version == 0 || *version > held, Unique, || {
                        format!("{} comes after version {held}", shown())
                    })?;
                    ensure(*version == held + 1 || (*version == 0 && held > 0), Reliable, || {
                        format!("{} comes after version {held}", shown())
                    })?;
                }
                let fits = |previous: &String| known.is_none_or(|(value, _)| value == previous);
                ensure(previous.as_ref().is_none_or(fits), Reliable, || format!("{} comes after {known:?}", shown()))?;
            } else {
                ensure(known.is_none() && *version > 0, Unique, || format!("{} is among the first keys", shown()))?;
            }
            match value {
                Some(value) => self.keys.insert(key.clone(), (value.clone(), *version)),
                None => self.keys.remove(key),
            };
        }
        match (before, *revision, self.parts.last_mut()) {
            (None, Some(revision), _) => {
                self.is_complete = true;
                self.parts.push(Part::begin(revision));
            }
            (Some(_), Some(revision), Some(part)) => {
                part.end = revision;
                part.changes.extend(changes.iter().cloned());
            }
            _ => {}
        }
        self.revision = revision.or(self.revision);
        Ok(())
    }

    fn watches(&self, key: &str) -> bool {
        KeyRange::any_contains(&self.ranges, key)
    }
}

/// The changes at a revision to a key, which can be several.
type ByPlace<'a> = BTreeMap<(u64, &'a str), Vec<(Version, Option<&'a str>)>>;

/// Checks that all watchers of a store have received the same changes, each as far as it watched.
///
/// # Errors
/// If one of them missed a change, or received another one.
pub fn check_together(records: &[WatchRecord]) -> Result<(), WatchViolation> {
    let parts = records.iter().flat_map(|record| record.parts.iter().map(move |part| (record, part)));
    let parts = parts.map(|(record, part)| {
        let mut reported = ByPlace::new();
        for Change { revision, key, value, version, .. } in &part.changes {
            reported.entry((*revision, key)).or_default().push((*version, value.as_deref()));
        }
        (record, part, reported)
    });
    let parts: Vec<_> = parts.collect();
    let mut known = ByPlace::new();
    for (_, _, reported) in &parts {
        known.extend(reported.iter().map(|(place, changes)| (*place, changes.clone())));
    }
    for (record, part, reported) in &parts {
        let covered = known.range((part.after + 1, "")..(part.end + 1, ""));
        for (place @ (revision, key), changes) in covered.filter(|((_, key), _)| record.watches(key)) {
            let received = reported.get(place);
            ensure(received == Some(changes), WatchRule::Reliable, || {
                format!("{key:?} changed to {changes:?} at {revision}, and one watcher received {received:?}")
            })?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn put(revision: u64, key: &str, version: Version) -> Change {
        let value = Some(format!("{key}{version}"));
        Change {
            revision,
            kind: ChangeKind::from_version(version),
            key: key.to_owned(),
            value,
            version,
            previous: None,
        }
    }

    fn removed(revision: u64, key: &str) -> Change {
        Change { value: None, ..put(revision, key, 0) }
    }

    fn report(revision: u64, changes: impl Into<Vec<Change>>) -> Changes {
        Changes { revision: Some(revision), restart: false, changes: changes.into().into() }
    }

    fn begun() -> WatchRecord {
        let mut record = WatchRecord::new(Vec::new());
        let first = Changes { revision: None, restart: true, changes: vec![put(3, "a", 2)].into() };
        record.take(&first).unwrap();
        record.take(&report(5, [put(4, "b", 1)])).unwrap();
        record
    }

    #[test]
    fn a_correct_stream_is_accepted() {
        let mut record = begun();
        record.take(&report(8, [put(6, "a", 3), removed(6, "a"), put(6, "a", 1), put(8, "c", 1)])).unwrap();
        record.resume();
        record.take(&report(8, [])).unwrap();
        record.take(&report(9, [Change { previous: Some("b1".to_owned()), ..removed(9, "b") }])).unwrap();
        assert_eq!(record.revision(), Some(9));
        let keys: Vec<_> = record.keys().iter().map(|(key, (value, version))| (&**key, &**value, *version)).collect();
        assert_eq!(keys, [("a", "a1", 1), ("c", "c1", 1)]);
        check_together(&[record, begun()]).unwrap();
    }

    #[test]
    fn each_broken_guarantee_is_named() {
        let cases: [(WatchRule, Changes); 10] = [
            (WatchRule::Ordered, report(9, [put(8, "a", 3), put(7, "b", 2)])),
            (WatchRule::Unique, report(9, [put(8, "a", 2)])),
            (WatchRule::Reliable, report(9, [put(8, "a", 4)])),
            (WatchRule::Reliable, report(9, [removed(8, "c")])),
            (WatchRule::Reliable, report(9, [Change { previous: Some("b".to_owned()), ..put(8, "a", 3) }])),
            (WatchRule::Reliable, report(9, [Change { value: None, ..put(8, "a", 3) }])),
            (WatchRule::Atomic, report(6, [put(5, "a", 3)])),
            (WatchRule::Progress, report(4, [])),
            (WatchRule::Progress, report(7, [put(8, "a", 3)])),
            (WatchRule::Progress, Changes { revision: None, ..report(0, [put(8, "a", 3)]) }),
        ];
        for (rule, report) in cases {
            let mut record = begun();
            assert_eq!(record.take(&report).unwrap_err().rule, rule, "{report:?}");
            let mut record = begun();
            record.resume();
            assert_eq!(record.take(&report).unwrap_err().rule, WatchRule::Resumable, "{report:?}");
        }
        let mut record = WatchRecord::after(vec![KeyRange::with_prefix("a")], 5);
        assert_eq!(record.take(&report(9, [put(8, "b", 3)])).unwrap_err().rule, WatchRule::Reliable);
    }

    #[test]
    fn watchers_receive_the_same() {
        let with = |reports: &[Changes]| {
            let mut record = WatchRecord::after(vec![KeyRange::with_prefix("a")], 5);
            reports.iter().for_each(|report| record.take(report).unwrap());
            record
        };
        let one = with(&[report(9, [put(7, "a", 3), put(8, "a", 4)])]);
        check_together(&[one.clone(), begun(), with(&[]), with(&[report(7, [put(7, "a", 3)])])]).unwrap();
        for other in
            [with(&[report(9, [])]), with(&[report(9, [put(8, "a", 4)])]), with(&[report(8, [put(7, "a", 4)])])]
        {
            assert_eq!(check_together(&[one.clone(), other]).unwrap_err().rule, WatchRule::Reliable);
        }
    }
}
