//! The lines of `status` about the last backup and the archives.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::services::rsm::{ArchiveStatus, BackupStatus};

/// An archiver reports every 5 s, so one that is further behind has a fault.
const LAG_S_MAX: u64 = 60;

/// Each node knows what it was told since its start, so the newest of each fact counts. There is no line if no node
/// reports this.
pub(super) fn lines<'a>(nodes: impl Iterator<Item = &'a BackupStatus> + Clone) -> Vec<String> {
    if nodes.clone().next().is_none() {
        return Vec::new();
    }
    let mut lines = vec![match nodes.clone().filter_map(|node| node.backup_age_s).min() {
        Some(age_s) => format!("last backup: {} ago", rounded(age_s)),
        None => "last backup: none since the nodes started".to_owned(),
    }];
    let mut archives: BTreeMap<&str, &ArchiveStatus> = BTreeMap::new();
    let order = |archive: &ArchiveStatus| (archive.revision.is_none(), archive.lag_s);
    for archive in nodes.flat_map(|node| &node.archives) {
        let known = archives.entry(&archive.name).or_insert(archive);
        if order(archive) < order(known) {
            *known = archive;
        }
    }
    lines.extend(archives.into_values().map(describe));
    lines
}

fn describe(ArchiveStatus { name, revision, lag_s, is_stopped, problem, .. }: &ArchiveStatus) -> String {
    let lag = rounded(*lag_s);
    let reach = match revision {
        Some(revision) => format!("has all calls up to {lag} ago (revision {revision})"),
        None => format!("has not had all calls in the {lag} since its first report"),
    };
    let warning = if *lag_s > LAG_S_MAX && !is_stopped { "warning: " } else { "" };
    let stopped = if *is_stopped { ", when its archiver was stopped" } else { "" };
    let problem = problem.as_ref().map(|problem| format!(": {}", problem.replace('\n', " "))).unwrap_or_default();
    format!("{warning}archive {name} {reach}{stopped}{problem}")
}

/// A time in its two largest units.
fn rounded(seconds: u64) -> String {
    let unit = match seconds {
        0..3_600 => 1,
        3_600..86_400 => 60,
        _ => 3_600,
    };
    humantime::format_duration(Duration::from_secs(seconds - seconds % unit)).to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_newest_report_of_each_archive_is_shown() {
        let nodes: [BackupStatus; 2] = serde_json::from_value(json!([
            { "backup_age_s": 90_061, "archives": [
                { "name": "/a", "revision": 5, "lag_s": 400, "is_stopped": false },
                { "name": "/b", "lag_s": 70, "is_stopped": false, "problem": "full" },
            ] },
            { "backup_age_s": 7_261, "archives": [{ "name": "/a", "revision": 9, "lag_s": 3, "is_stopped": false }] },
        ]))
        .unwrap();
        let expected = [
            "last backup: 2h 1m ago",
            "archive /a has all calls up to 3s ago (revision 9)",
            "warning: archive /b has not had all calls in the 1m 10s since its first report: full",
        ];
        assert_eq!(lines(nodes.iter()), expected);
        assert_eq!(lines([BackupStatus::default()].iter()), ["last backup: none since the nodes started"]);
    }
}
