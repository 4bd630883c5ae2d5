//! Parts of messages that many callers receive.

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use serde_json::value::RawValue;

use crate::json::encode;

/// A part of a message that is encoded once, however many callers receive it. Its JSON and its schema are those of `T`.
///
/// ```
/// use schemars::JsonSchema;
/// use serde::{Deserialize, Serialize};
/// use traitwire::stream::Shared;
///
/// #[derive(Clone, Serialize, Deserialize, JsonSchema)]
/// struct Quotes {
///     /// The number of the report, which each reader counts for itself.
///     report: u64,
///     prices: Shared<Vec<f64>>,
/// }
///
/// let prices = Shared::new(vec![1.5, 2.25]);
/// let one = Quotes { report: 1, prices: prices.clone() };
/// let two = Quotes { report: 2, prices };
/// assert_eq!(serde_json::to_string(&one)?, r#"{"report":1,"prices":[1.5,2.25]}"#);
/// assert_eq!(two.prices.iter().sum::<f64>(), 3.75);
/// # Ok::<(), serde_json::Error>(())
/// ```
pub struct Shared<T>(Arc<Inner<T>>);

struct Inner<T> {
    value: T,
    json: OnceLock<Box<RawValue>>,
}

impl<T> Shared<T> {
    /// Shares a value. It is encoded when it is first sent, so later changes through a `Mutex` or an atomic inside it
    /// never reach callers.
    pub fn new(value: T) -> Self {
        Self(Arc::new(Inner { value, json: OnceLock::new() }))
    }

    /// The value, copied if others still use it.
    pub fn into_inner(self) -> T
    where
        T: Clone,
    {
        match Arc::try_unwrap(self.0) {
            Ok(inner) => inner.value,
            Err(still_shared) => still_shared.value.clone(),
        }
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.value
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> From<T> for Shared<T> {
    fn from(value: T) -> Self {
        Self::new(value)
    }
}

impl<T: IntoIterator + Clone> IntoIterator for Shared<T> {
    type Item = T::Item;
    type IntoIter = T::IntoIter;

    fn into_iter(self) -> T::IntoIter {
        self.into_inner().into_iter()
    }
}

impl<T: Default> Default for Shared<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T: fmt::Debug> fmt::Debug for Shared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.value.fmt(f)
    }
}

impl<T: PartialEq> PartialEq for Shared<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0.value == other.0.value
    }
}

impl<T: Eq> Eq for Shared<T> {}

impl<T: Serialize + DeserializeOwned> Serialize for Shared<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Inner { value, json } = &*self.0;
        if let Some(json) = json.get() {
            return json.serialize(serializer);
        }
        // Encoding can fail, so it happens outside `get_or_init`. If two threads race, the first result is kept.
        let encoded = encode::typed(value).map_err(ser::Error::custom)?;
        let encoded = RawValue::from_string(encoded).map_err(ser::Error::custom)?;
        json.get_or_init(|| encoded).serialize(serializer)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Shared<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(Self::new)
    }
}

impl<T: JsonSchema> JsonSchema for Shared<T> {
    fn inline_schema() -> bool {
        T::inline_schema()
    }

    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn schema_id() -> Cow<'static, str> {
        T::schema_id()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        T::json_schema(generator)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[derive(Deserialize)]
    struct Counted;

    static ENCODED: AtomicUsize = AtomicUsize::new(0);

    impl Serialize for Counted {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            ENCODED.fetch_add(1, Ordering::Relaxed);
            serializer.serialize_unit_struct("Counted")
        }
    }

    #[test]
    fn a_part_is_encoded_once() {
        let shared = Shared::new([Counted, Counted]);
        for _ in 0..3 {
            assert_eq!(serde_json::to_string(&(1, shared.clone())).unwrap(), "[1,[null,null]]");
        }
        assert_eq!(ENCODED.load(Ordering::Relaxed), 2);
        assert_eq!(serde_json::to_value(&shared).unwrap(), serde_json::json!([null, null]));
        assert_eq!(serde_json::from_str::<Shared<u8>>("7").unwrap(), Shared::new(7));
    }

    #[test]
    fn what_json_cannot_hold_is_an_error() {
        let lost = crate::json::encode::typed(&(1, Shared::new(vec![1.5, f64::NAN])));
        assert!(lost.err().unwrap().to_string().contains("NaN"));
    }
}
