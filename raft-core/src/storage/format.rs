//! Reads stored JSON without dropping anything.
//!
//! An object names its format in the field `format`, and has format 1 without it. serde would ignore a field that a
//! newer release has written, and it would be lost with the next copy. So an unknown format is refused by its number,
//! and an unknown field by its name.

use serde::Deserialize;
use traitwire::log::Excerpt;

/// Why stored JSON is refused. The text continues the name of what was read.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    #[error("has format {format}, and this binary reads up to format {newest}: start a newer binary")]
    Newer { format: u64, newest: u32 },
    #[error("has the field `{}`, which this binary does not know: start a newer binary", Excerpt(.0))]
    Unknown(String),
    #[error("is not valid: {0}")]
    Invalid(serde_json::Error),
}

/// Reads a value of a format up to `newest`. Fails for a newer format, and for any field that `T` does not have.
pub fn read<'a, T: Deserialize<'a>>(json: &'a [u8], newest: u32) -> Result<T, FormatError> {
    check(json, newest)?;
    let mut reader = serde_json::Deserializer::from_slice(json);
    let mut first_unknown = None;
    // The closure gets the path of each field that `T` ignores. `T` need not have `format`, which was checked above.
    let value = serde_ignored::deserialize(&mut reader, |path| {
        let path = path.to_string();
        if path != "format" {
            first_unknown.get_or_insert(path);
        }
    });
    let value = value.map_err(FormatError::Invalid)?;
    reader.end().map_err(FormatError::Invalid)?;
    match first_unknown {
        Some(field) => Err(FormatError::Unknown(field)),
        None => Ok(value),
    }
}

/// Refuses an object of a format above `newest`. Everything else passes, even text that is not JSON.
pub fn check(json: &[u8], newest: u32) -> Result<(), FormatError> {
    #[derive(Deserialize)]
    struct Numbered {
        format: u64,
    }
    // serde also reads a struct from an array, whose first element would pass for the format.
    let is_object = json.trim_ascii_start().starts_with(b"{");
    match serde_json::from_slice(json) {
        Ok(Numbered { format }) if is_object && format > newest.into() => Err(FormatError::Newer { format, newest }),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Whether one flipped bit turns the digit of the format `known` into that of `found`. The checksums of format 1 do not
/// cover that digit, so a file whose checksum is right for format 1 is damaged then. Later formats must cover it.
pub fn is_flipped(found: u32, known: u32) -> bool {
    found < 10 && (found ^ known).is_power_of_two()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::raft::SnapshotMeta;

    #[test]
    fn newer_formats_and_unknown_fields_are_refused_by_name() {
        let read = |more: &str, member: &str| {
            let membership = format!(r#"{{"voters":[1],"members":[{{"id":1,"url":""{member}}}]}}"#);
            let json = format!(r#"{{"last_index":1,"last_term":1,"membership":{membership}{more}}}"#);
            read::<SnapshotMeta>(json.as_bytes(), 1).map(drop).map_err(|error| error.to_string())
        };
        assert_eq!((read("", ""), read(r#","format":1"#, "")), (Ok(()), Ok(())));
        assert!(
            read(r#","format":2,"new":7"#, "").unwrap_err().contains("format 2, and this binary reads up to format 1")
        );
        assert!(read("", r#","witness":true"#).unwrap_err().contains("`membership.members.0.witness`"));
        assert!(read(",", "").unwrap_err().starts_with("is not valid"));
    }
}
