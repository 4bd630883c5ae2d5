//! What the log holds: its entries, and the time, the date and the known commands that follow from them.

pub(super) mod calendar;
pub(super) mod clock;
pub(super) mod decision;
pub(super) mod entry;
pub(super) mod known_commands;
pub(super) mod nonce;
pub(super) mod variants;
