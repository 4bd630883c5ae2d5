//! Writes the entries of a map as rows, within the budget of one page.

use crate::reflect::json::{Budget, Json, to_json};
use crate::reflect::{Reflect, Stop};
use crate::rsm::inspect::typed_key::has_prefix;
use crate::rsm::inspect::{PAGE_BYTES, PLAIN_BUDGET, row};
use crate::services::state::StateRow;

pub(super) struct PageWriter<'a> {
    prefix: Option<&'a str>,
    value_bytes_max: usize,
    budget: Budget,
}

impl<'a> PageWriter<'a> {
    pub(super) fn new(prefix: Option<&'a str>, value_bytes_max: usize) -> Self {
        Self { prefix, value_bytes_max, budget: PLAIN_BUDGET }
    }

    /// Half of the budget is kept for the last entry, so that a small one is never cut.
    pub(super) fn is_full(&self) -> bool {
        PLAIN_BUDGET.bytes - self.budget.bytes >= PAGE_BYTES || self.budget.steps < PLAIN_BUDGET.steps / 2
    }

    /// Writes an entry as a row, unless it lacks the wanted prefix.
    pub(super) fn write(&mut self, key: &dyn Reflect, value: &dyn Reflect) -> Result<Option<StateRow>, Stop> {
        let Json::Whole(key) = to_json(key, &mut self.budget).map_err(Stop::Failed)? else {
            return Err(Stop::TooLarge);
        };
        if self.prefix.is_some_and(|prefix| !has_prefix(&key, prefix)) {
            return Ok(None);
        }
        // The value may use only a part of the bytes that are left.
        let reserved_bytes = self.budget.bytes.saturating_sub(self.value_bytes_max);
        self.budget.bytes -= reserved_bytes;
        let value = to_json(value, &mut self.budget);
        self.budget.bytes += reserved_bytes;
        Ok(Some(row(key, value)))
    }
}
