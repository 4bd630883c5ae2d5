//! States, in a form in which the simulator compares them.

use serde_json::Value;
use traitwire_raft::rsm::{Digest, Snapshot};

use crate::violation::{Rule, Violation};

/// How the snapshot of a state that implements serde's traits begins.
const CBOR: [u8; 3] = [0xd9, 0xd9, 0xf7];

pub(super) struct SavedState {
    /// The snapshot as text, which does not rely on the digest. `None` for CBOR that JSON cannot hold.
    pub(super) lines: Option<Vec<String>>,
    digest: Digest,
}

impl SavedState {
    pub(super) fn new(state: &impl Snapshot) -> Result<Self, Violation> {
        let mut bytes = Vec::new();
        let saved = state.snapshot().read_to_end(&mut bytes);
        saved.map_err(|error| Violation::new(Rule::Storage, format!("the state cannot be saved: {error}")))?;
        let is_cbor = bytes.windows(CBOR.len()).any(|window| window == CBOR);
        let text = if is_cbor { as_json(&bytes) } else { Some(bytes) };
        Ok(Self { lines: text.as_deref().map(lines), digest: digest_of(state) })
    }

    pub(super) fn difference(&self, other: &Self) -> Option<String> {
        if self.lines != other.lines {
            return Some(format!("{:?} and {:?}", self.lines, other.lines));
        }
        Some(format!("they differ in `{}`", self.digest.difference(&other.digest)?))
    }
}

pub(super) fn digest_of(state: &impl Snapshot) -> Digest {
    let mut digest = Digest::default();
    state.add_to_digest(&mut digest);
    digest
}

fn as_json(mut cbor: &[u8]) -> Option<Vec<u8>> {
    let mut value = Value::Null;
    value.restore(&mut cbor).ok()?;
    Some(value.to_string().into_bytes())
}

/// A saved state as sorted lines. Their lists are sorted too, because the order in a hash map may differ.
fn lines(state: &[u8]) -> Vec<String> {
    fn sort(value: &mut Value) {
        match value {
            Value::Array(items) => {
                items.iter_mut().for_each(sort);
                items.sort_by_cached_key(Value::to_string);
            }
            Value::Object(fields) => {
                fields.values_mut().for_each(sort);
                fields.sort_keys();
            }
            _ => {}
        }
    }
    let lines = String::from_utf8_lossy(state);
    let mut lines: Vec<_> = lines
        .lines()
        .map(|line| match serde_json::from_str(line) {
            Ok(mut value) => {
                sort(&mut value);
                value.to_string()
            }
            Err(_) => line.to_owned(),
        })
        .collect();
    lines.sort_unstable();
    lines
}
