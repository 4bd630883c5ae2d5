//! The bytes of a snapshot in a message. Every byte of a backup or a transfer passes here, on the node's thread.

use std::fmt;

use base64::Engine;
use bytes::Bytes;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Bytes of a snapshot; base64 in JSON (RFC 4648, section 4).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotBytes(pub Bytes);

impl Serialize for SnapshotBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        base64_engine().encode(&self.0).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SnapshotBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(Base64Text)
    }
}

/// Decodes a text where the parser has it, without a copy.
struct Base64Text;

impl Visitor<'_> for Base64Text {
    type Value = SnapshotBytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<SnapshotBytes, E> {
        base64_engine().decode(text).map(|bytes| SnapshotBytes(bytes.into())).map_err(E::custom)
    }
}

impl JsonSchema for SnapshotBytes {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "SnapshotBytes".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schemars::json_schema!({
            "description": "Bytes of a snapshot in base64 (RFC 4648, section 4).",
            "type": "string",
            "contentEncoding": "base64",
        })
    }
}

/// The standard alphabet with padding. It uses vector instructions if the processor has them.
#[cfg(any(target_arch = "x86_64", all(target_arch = "aarch64", target_feature = "neon")))]
fn base64_engine() -> impl Engine {
    base64::engine::Simd::standard(base64::engine::general_purpose::PAD)
}

#[cfg(not(any(target_arch = "x86_64", all(target_arch = "aarch64", target_feature = "neon"))))]
fn base64_engine() -> impl Engine {
    base64::engine::general_purpose::STANDARD
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    #[test]
    fn the_text_is_standard_base64_at_every_length() {
        let mut random = fastrand::Rng::with_seed(1);
        for length in 0..200 {
            let mut bytes = vec![0; length];
            random.fill(&mut bytes);
            let json = format!("{:?}", STANDARD.encode(&bytes));
            let bytes = SnapshotBytes(bytes.into());
            assert_eq!(serde_json::to_string(&bytes).unwrap(), json);
            assert_eq!(serde_json::from_str::<SnapshotBytes>(&json).unwrap(), bytes);
            assert!(serde_json::from_str::<SnapshotBytes>(&json.replacen('"', "\"AAA-", 1)).is_err());
        }
    }
}
