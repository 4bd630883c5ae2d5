//! The second attempt at a text. It accepts integers in forms such as `1.0` and `1e2`, and finds the path to a mistake.

use serde::de::{DeserializeOwned, IgnoredAny};
use traitwire_schema::MethodDescriptor;

use super::meter::{Charge, check_trees, tree_bytes};
use super::slot::{Mismatch, Slot, fill};
use super::strict::Seen;
use super::{integers, misfit, round_trip};
use crate::error::{Cause, RpcError, RpcResult};
use crate::log::brief;

/// Why the second attempt refuses a text.
pub(super) enum Refusal {
    NotJson,
    Mismatch(Mismatch),
}

#[cold]
pub(super) fn decode<A: DeserializeOwned>(json: &str) -> Result<A, Refusal> {
    let mut decoded = None;
    try_forms(json, &mut |form| fill(&mut decoded, form, &Seen::default()))?;
    Ok(decoded.expect("one form has fitted"))
}

/// Passes the forms of a text to `decode` until one fits.
fn try_forms(json: &str, decode: &mut dyn FnMut(&str) -> Result<(), Mismatch>) -> Result<(), Refusal> {
    if serde_json::from_str::<IgnoredAny>(json).is_err() {
        return Err(Refusal::NotJson);
    }
    let Err(mismatch) = decode(json) else { return Ok(()) };
    // Serde buffers the content of some enums and of flattened structs. The buffer holds `1.0` as a float, so for these
    // types the integers are rewritten in the text.
    if integers::in_plain_form(json).is_some_and(|plain| decode(&plain).is_ok()) {
        return Ok(());
    }
    Err(Refusal::Mismatch(mismatch))
}

/// Decodes arguments that the first attempt has refused with `error`, or describes what is wrong with them.
#[cold]
pub(super) fn arguments(
    method: &MethodDescriptor,
    json: &str,
    error: &serde_json::Error,
    seen: &Seen,
    slot: &mut dyn Slot,
) -> RpcResult<()> {
    try_forms(json, &mut |form| slot.fill_exactly(form, seen)).map_err(|refusal| refusal.of_arguments(method, error))
}

/// Decodes a reply that the first attempt has refused with `error`.
#[cold]
pub(super) fn reply<R: DeserializeOwned>(json: &str, error: &serde_json::Error) -> Result<R, String> {
    decode(json).map_err(|refusal| refusal.of_reply(error))
}

impl Refusal {
    /// `first` is the error of the first attempt.
    fn of_arguments(self, method: &MethodDescriptor, first: &serde_json::Error) -> RpcError {
        match self {
            Self::NotJson => {
                let message = format!("malformed JSON in the arguments of `{}`: {}", method.name, brief(first));
                RpcError::invalid_argument(message)
            }
            Self::Mismatch(Mismatch { path: None, error }) => misfit(method, &error),
            // The path and the error may quote names and values from the arguments, and those can be of any length.
            Self::Mismatch(Mismatch { path: Some(path), error }) => misfit_at(method, &path, &brief(error)),
        }
    }

    fn of_reply(self, first: &serde_json::Error) -> String {
        match self {
            Self::Mismatch(Mismatch { path: Some(path), .. }) => format!("{}: {}", place(&path), brief(first)),
            Self::Mismatch(_) | Self::NotJson => brief(first),
        }
    }
}

/// Refuses arguments in which serde accepted a list in place of an object where [`Strict`] could not see it. The outer
/// error says that the search would take too much memory.
#[cold]
pub(super) fn refuse_misplaced_lists(
    method: &MethodDescriptor,
    json: &str,
    charge: Charge,
    slot: &dyn Slot,
) -> RpcResult<RpcResult<()>> {
    let Some(arguments) = slot.value() else { return Ok(Ok(())) };
    // The search compares two trees: that of the text, and that of the decoded value with all its defaults.
    let understood_bytes = || serde_json::to_string(arguments).map_or(0, |understood| tree_bytes(&understood));
    check_trees(method, charge, || tree_bytes(json).saturating_add(understood_bytes()))?;
    Ok(match round_trip::misplaced_list(json, arguments) {
        Some(path) => Err(misfit_at(method, &path, "invalid type: a list where an object belongs")),
        None => Ok(()),
    })
}

fn misfit_at(method: &MethodDescriptor, path: &str, why: &str) -> RpcError {
    let message = format!("{} does not fit `{}`: {why}", place(path), method.name);
    RpcError::invalid_argument(message).with_cause(Cause::Misfit)
}

/// A path as an error message names it.
fn place(path: &str) -> String {
    if path.is_empty() { "the message".to_owned() } else { format!("`{}`", brief(path)) }
}
