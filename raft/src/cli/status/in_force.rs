//! The lines of `status` about the release in force, and the nodes on trial.

use crate::services::rsm::{BinaryStatus, NodeStanding, OverviewReply};

/// Each line begins with a line break. There is none if no node has answered.
pub(super) fn lines(nodes: &[&OverviewReply]) -> String {
    let reporting = nodes.iter().map(|node| (*node, &node.binary));
    let Some((_, BinaryStatus { in_force, .. })) = reporting.clone().max_by_key(|(node, _)| node.status.applied_index)
    else {
        return String::new();
    };
    let has_release = !in_force.is_empty();
    let mut lines = if has_release {
        format!("\nin force: binary {}", in_force.join(", "))
    } else {
        "\nin force: none until all voters have answered, so the quorum decides each check".to_owned()
    };
    for (node, binary) in reporting {
        let is_ready_unchecked = binary.standing == NodeStanding::Unchecked && node.is_ready;
        // Without a release in force, a trial says nothing, unless the node has skipped its check.
        if in_force.contains(&binary.checksum) || !has_release && !is_ready_unchecked {
            continue;
        }
        let standing = match binary.standing {
            NodeStanding::Unchecked if is_ready_unchecked => {
                ", ready without a check, because the log takes no entries"
            }
            NodeStanding::Unchecked => ", waits for a check",
            NodeStanding::Outvoted => ", outvoted",
            _ => "",
        };
        lines.push_str(&format!("\non trial: node {} with binary {}{standing}", node.status.id, binary.checksum));
    }
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::services::rsm::{BackupStatus, KeySpace, SpaceReply};

    fn node(id: u64, binary: BinaryStatus, is_ready: bool) -> OverviewReply {
        let version = json!({ "name": "rsm", "version": 7, "oldest": 1, "newest": 7 });
        let overview = json!({
            "status": {
                "id": id, "role": "follower", "term": 1, "leader": 1, "commit_index": 9, "applied_index": 9,
                "last_log_index": 9, "snapshot_index": 0,
            },
            "versions": { "versions": [version], "holds_version": false, "release": "1" },
            "space": SpaceReply::default(), "unreachable": [], "is_ready": is_ready, "binary": binary,
            "idempotency_keys": KeySpace::new(0, 0, 0), "backups": BackupStatus::default(),
        });
        serde_json::from_value(overview).unwrap()
    }

    #[test]
    fn the_lines_name_the_release_in_force_and_each_node_on_trial() {
        use NodeStanding::{Agrees, Outvoted, Unchecked};
        let named = |checksum, standing| BinaryStatus::new(checksum, &[10], standing);
        let unnamed = || BinaryStatus::new(11, &[], Agrees);
        let on_trial = "in force: binary a; on trial: node 2 with binary b";
        for (first, second, is_ready, expected) in [
            (named(10, Agrees), named(10, Unchecked), true, "in force: binary a".to_owned()),
            (named(10, Agrees), named(11, Agrees), true, on_trial.to_owned()),
            (named(10, Agrees), named(11, Outvoted), false, format!("{on_trial}, outvoted")),
            (named(10, Agrees), named(11, Unchecked), false, format!("{on_trial}, waits for a check")),
            (named(10, Agrees), named(11, Unchecked), true, format!("{on_trial}, ready without a check, because")),
            (unnamed(), unnamed(), true, "in force: none until all voters have answered, so the quorum".to_owned()),
        ] {
            let text = lines(&[&node(1, first, true), &node(2, second, is_ready)]);
            let text = text.trim_start().replace('\n', "; ").replace(&"0".repeat(15), "");
            assert!(text.starts_with(&expected), "{text}");
            assert_eq!(text.matches("on trial").count(), expected.matches("on trial").count(), "{text}");
        }
    }
}
