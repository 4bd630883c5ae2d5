//! All that the checks of arguments need of their type. The checks themselves are then compiled only once.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::strict::{Exact, Seen, Strict};

/// The place for decoded arguments. An attempt that fails leaves it as it is.
pub(crate) trait Slot {
    fn fill_fast(&mut self, json: &str, seen: &Seen) -> serde_json::Result<()>;

    fn fill_exactly(&mut self, json: &str, seen: &Seen) -> Result<(), Mismatch>;

    fn value(&self) -> Option<&dyn erased_serde::Serialize>;
}

impl<A: DeserializeOwned + Serialize> Slot for Option<A> {
    fn fill_fast(&mut self, json: &str, seen: &Seen) -> serde_json::Result<()> {
        *self = Some(super::fast(json, seen)?);
        Ok(())
    }

    #[cold]
    fn fill_exactly(&mut self, json: &str, seen: &Seen) -> Result<(), Mismatch> {
        fill(self, json, seen)
    }

    fn value(&self) -> Option<&dyn erased_serde::Serialize> {
        match self {
            Some(arguments) => Some(arguments),
            None => None,
        }
    }
}

/// Why valid JSON does not match a type.
pub(crate) struct Mismatch {
    /// The path to the mistake; `None` if it is in the message as a whole.
    pub(super) path: Option<String>,
    pub(super) error: serde_json::Error,
}

impl Mismatch {
    fn new(error: serde_path_to_error::Error<serde_json::Error>) -> Self {
        // The empty path is displayed as a dot.
        let path = Some(error.path().to_string()).filter(|path| path != ".");
        Self { path, error: error.into_inner() }
    }

    pub(super) fn is_missing_field(&self) -> bool {
        self.error.to_string().starts_with("missing field")
    }
}

/// Decodes once, as the second attempt does. This is the only place where the decoder of a type meets that pass.
pub(super) fn fill<A: DeserializeOwned>(slot: &mut Option<A>, json: &str, seen: &Seen) -> Result<(), Mismatch> {
    let mut deserializer = serde_json::Deserializer::from_str(json);
    match serde_path_to_error::deserialize(Strict::<_, Exact>::new(&mut deserializer, seen)) {
        Ok(value) => *slot = Some(value),
        Err(error) => return Err(Mismatch::new(error)),
    }
    Ok(())
}
