//! All that the checks of arguments need of their type. The checks themselves are then compiled only once.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::exact::{self, Mismatch};
use super::strict::Seen;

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
        exact::fill(self, json, seen)
    }

    fn value(&self) -> Option<&dyn erased_serde::Serialize> {
        match self {
            Some(arguments) => Some(arguments),
            None => None,
        }
    }
}
