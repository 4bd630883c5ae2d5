//! Reads backups of the store, and counts their keys.
#![allow(clippy::unwrap_used)]

use traitwire_raft::backup::{BackupError, Contents, Kind, Writer};
use traitwire_raft::services::backup::BackupHeader;
use traitwire_raft_core::services::raft::Membership;

use super::KvState;

/// Reads a backup that contains these bytes, with correct checksums.
fn read(state: &[u8]) -> Result<Contents<u64>, BackupError> {
    let membership = Membership::from_voters([1]);
    let header = BackupHeader { cluster: "c".into(), revision: 7, term: 2, membership, node: 1, time_ms: 5 };
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut writer = Writer::new(&file, &header).unwrap();
    writer.write(state).unwrap();
    writer.finish().unwrap();
    Contents::read(file.path(), KvState::count_keys)
}

fn state(head: &str, keys: &str) -> Vec<u8> {
    [&(head.len() as u64).to_le_bytes()[..], head.as_bytes(), keys.as_bytes()].concat()
}

/// The head of a new node's snapshot, which precedes the store. Existing snapshots and backups contain it, so it
/// must stay readable.
const HEAD: &str = r#"{"digest":0,"sessions":[]}"#;

#[test]
fn keys_are_counted_and_invalid_states_are_refused_within_bounds() {
    let keys = "[\"a\",\"1\",1]\n[\"b\",\"\",9]\n";
    let contents = read(&state(HEAD, keys)).unwrap();
    assert_eq!((contents.state, contents.state_bytes), (2, (8 + HEAD.len() + keys.len()) as u64));
    assert!(matches!(contents.kind, Kind::Backup(header) if header.revision == 7));
    let longest = format!("[\"{}\",\"\",1]\n", "k".repeat(4 << 20));
    for bad in [
        Vec::new(),
        b"short".to_vec(),
        [&u64::MAX.to_le_bytes()[..], b"{}"].concat(),
        [&(1_u64 << 20).to_le_bytes()[..], b"{}"].concat(),
        state("{}", ""),
        state(&"[".repeat(10_000), ""),
        state(HEAD, "[\"a\",\"1\"]\n"),
        state(HEAD, "[\"a\",\"1\",-1]\n"),
        state(HEAD, &"[".repeat(10_000)),
        state(HEAD, "\n"),
        state(HEAD, &longest),
    ] {
        let result = read(&bad);
        assert!(matches!(result, Err(BackupError::State(_))), "{} bytes: {result:?}", bad.len());
    }
}
