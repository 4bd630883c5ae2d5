//! JSON that is known to be valid, and is passed on without being parsed again.

use std::sync::LazyLock;

use serde::ser::{Error as _, Serialize, SerializeStruct, Serializer};
use serde_json::value::RawValue;

/// A [`RawValue`] passes its text to serde_json as a struct with one field. Both have this name.
pub(super) const RAW_VALUE: &str = "$serde_json::private::RawValue";

/// Whether the linked version of serde_json uses the name [`RAW_VALUE`], which is not part of its API.
pub(super) fn is_understood() -> bool {
    static IS_UNDERSTOOD: LazyLock<bool> =
        LazyLock::new(|| serde_json::to_string(&Unchecked("0")).is_ok_and(|json| json == "0"));
    *IS_UNDERSTOOD
}

/// Serializes like the [`RawValue`] of this text, which must be one JSON value without spaces around it.
#[derive(Clone, Copy, Debug)]
pub struct Verbatim<'a>(pub &'a str);

impl Serialize for Verbatim<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if is_understood() {
            return Unchecked(self.0).serialize(serializer);
        }
        serde_json::from_str::<&RawValue>(self.0).map_err(S::Error::custom)?.serialize(serializer)
    }
}

/// Serializes as a [`RawValue`] does, without the parsing that it takes to make one.
struct Unchecked<'a>(&'a str);

impl Serialize for Unchecked<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut raw = serializer.serialize_struct(RAW_VALUE, 1)?;
        raw.serialize_field(RAW_VALUE, self.0)?;
        raw.end()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;

    use super::*;

    #[test]
    fn a_text_is_copied_as_it_is() {
        assert!(is_understood(), "serde_json has changed, so that everything takes the slow way");
        let list = [Verbatim(r#"{ "a": 1.50 }"#), Verbatim("null")];
        assert_eq!(serde_json::to_string(&list).unwrap(), r#"[{ "a": 1.50 },null]"#);
        assert_eq!(crate::json::encode::untyped(&list).ok().unwrap(), r#"[{ "a": 1.50 },null]"#);
        assert_eq!(serde_json::to_value(list).unwrap(), json!([{ "a": 1.5 }, null]));
    }
}
