//! Decodes messages from JSON. A type accepts exactly what its schema allows.
//!
//! By itself, serde accepts more than a schema, such as an array in place of an object, and also less: `1.0` is an
//! integer in JSON Schema, but not for serde. So messages pass through [`Strict`] on their way out of serde_json, which
//! costs nothing at run time. Only what is refused there is decoded a second time, with integers read by their value
//! and with the path to the mistake.
//!
//! Each pass over a caller's arguments has a [`Meter`], which stops it before it takes too much memory.
//!
//! Users compile whatever is generic here once for each of their messages. So a type has only these two decoders, and
//! all that surrounds them is not generic. `benches/build_time.py` measures that.

mod elements;
mod exact;
mod ignored;
mod integers;
mod meter;
mod round_trip;
mod rules;
mod slot;
mod strict;
pub(crate) mod unknown;
mod widths;

use std::borrow::Cow;

use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error as _, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;
use traitwire_schema::{MethodDescriptor, Parameters, TooNew};

pub(crate) use self::meter::Charge;
use self::meter::Meter;
pub use self::meter::tree_bytes;
use self::rules::{Rules, rules};
use self::slot::Slot;
use self::strict::{Fast, Seen, Strict};
use self::unknown::Search;
pub use self::unknown::UnknownFields;
use crate::error::{Cause, RpcError, RpcResult};
use crate::log::brief;
use crate::memory::Reservation;

/// The options of a service that refuse arguments which fit their type.
#[derive(Clone, Copy)]
pub(crate) struct Checks {
    pub(crate) unknown_fields: UnknownFields,
    pub(crate) validates: bool,
}

/// What decoding has found out about arguments that fit their type.
pub(crate) struct Decoded {
    /// Only the fast path can rule out unknown fields.
    may_have_unknown: bool,
    /// The charge for the value, if it is large.
    reservation: Option<Reservation>,
}

/// Decodes the arguments of a method into `slot`. The outer error says that they take too much memory, so that nothing
/// else may read them. The inner one says that they do not fit.
pub(crate) fn arguments(
    method: &'static MethodDescriptor,
    json: &str,
    charge: Charge,
    slot: &mut dyn Slot,
) -> RpcResult<RpcResult<Decoded>> {
    let json = message(method, json);
    let mut seen = Seen::new(Meter::new(method, &json, charge));
    let mut filled = Ok(());
    let mut may_have_unknown = true;
    let fast = slot.fill_fast(&json, &seen);
    seen.meter.check()?;
    match fast {
        Ok(()) => may_have_unknown = seen.skipped() || seen.buffered_list(),
        Err(error) => {
            seen = Seen::new(Meter::new(method, &json, charge));
            filled = exact::arguments(method, &json, &error, &seen, slot);
            seen.meter.check()?;
        }
    }
    // A list that serde has buffered, as for an untagged enum, may stand in place of an object.
    if filled.is_ok() && seen.buffered_list() {
        filled = exact::refuse_misplaced_lists(method, &json, charge, slot)?;
    }
    Ok(filled.map(|()| Decoded { may_have_unknown, reservation: seen.meter.take_reservation() }))
}

/// Decodes the arguments of a caller into `slot`, and checks them. Returns the charge for their value, if it is large.
pub(crate) fn checked(
    method: &'static MethodDescriptor,
    json: &str,
    checks: Checks,
    charge: Charge,
    slot: &mut dyn Slot,
) -> RpcResult<Option<Reservation>> {
    let decoded = arguments(method, json, charge, slot)?;
    // The checks also run if decoding has failed: "did you mean" says more than "missing field".
    let may_have_unknown = decoded.as_ref().map_or(true, |decoded| decoded.may_have_unknown);
    screen(method, json, checks, may_have_unknown, slot)?;
    Ok(decoded?.reservation)
}

/// Like [`checked`], for a handler that keeps its arguments. `parameter` is the name of the only one, if that is the
/// whole message.
pub(crate) fn screened(
    method: &'static MethodDescriptor,
    json: &str,
    parameter: Option<&str>,
    checks: Checks,
    slot: &mut dyn Slot,
) -> RpcResult<Option<Reservation>> {
    let mut read = |json| checked(method, json, checks, Charge::Lastingly, slot);
    let error = match read(json) {
        Ok(reservation) => return Ok(reservation),
        Err(error) => error,
    };
    // Some callers write arguments in another form, such as `null` for `{}`.
    let Some(usual) = usual_form(method, parameter, json) else { return Err(error) };
    read(usual).map_err(|second| if blames_usual_form(method, parameter) { second } else { error })
}

/// Refuses arguments that `checks` forbid. The search for unknown fields decodes them again, so it runs only if
/// `may_have_unknown` is set.
#[inline]
pub(crate) fn screen(
    method: &'static MethodDescriptor,
    json: &str,
    checks: Checks,
    may_have_unknown: bool,
    slot: &mut dyn Slot,
) -> RpcResult<()> {
    if checks.unknown_fields != UnknownFields::Ignore && may_have_unknown {
        refuse_unknown(method, json, checks.unknown_fields, slot)?;
    }
    if checks.validates { validate(method, json) } else { Ok(()) }
}

/// The arguments as a whole message. If the method has a single parameter, the value alone is accepted too: `"Ada"` in
/// place of `{"name":"Ada"}`.
#[inline]
fn message<'a>(method: &MethodDescriptor, json: &'a str) -> Cow<'a, str> {
    match method.parameters {
        Parameters::Fields(&[name]) if !json.trim_ascii_start().starts_with('{') => {
            as_field(name, json).map_or(Cow::Borrowed(json), Cow::Owned)
        }
        Parameters::Fields(_) | Parameters::Message => Cow::Borrowed(json),
    }
}

/// The arguments as their method receives them: as a whole message, and without the members that it ignores.
#[cold]
pub(crate) fn received(method: &MethodDescriptor, json: &str, slot: &mut dyn Slot) -> String {
    ignored::remove(&message(method, json), slot)
}

/// Rewrites arguments that were refused into their usual form, for a second attempt. `None` if neither case applies:
///
/// - For a method without parameters, `null` becomes `{}`.
/// - If the `parameter` `id` is the whole message and not an object, such as an alias of `u64`, `{"id":7}` becomes `7`.
#[cold]
pub fn usual_form<'a>(method: &MethodDescriptor, parameter: Option<&str>, json: &'a str) -> Option<&'a str> {
    if matches!(method.parameters, Parameters::Fields([])) {
        return if json.trim_ascii() == "null" { Some("{}") } else { None };
    }
    let parameter = parameter?;
    let (name, value) = only_field(json, "an object with one field").ok()?;
    if name == parameter && !value.starts_with('{') { Some(value) } else { None }
}

/// Whether the caller gets the error about the [`usual_form`], if that is refused too.
///
/// For `get(id: UserId)` and `{"id":"nope"}`, the mistake is in the id, and not that it has a name. But if the message
/// is a struct, the caller has meant the object as that struct, and gets the error about what it has sent.
#[cold]
pub fn blames_usual_form(method: &'static MethodDescriptor, parameter: Option<&str>) -> bool {
    parameter.is_some_and(|name| rules(method).schema.is_wrapped_by(name))
}

/// The name and the text of an object's only field.
///
/// # Errors
/// If `json` is anything else. The message names what is `expected`.
pub fn only_field<'a>(json: &'a str, expected: &str) -> serde_json::Result<(&'a str, &'a str)> {
    let mut deserializer = serde_json::Deserializer::from_str(json);
    let field = deserializer.deserialize_map(OnlyField { expected })?;
    deserializer.end()?;
    Ok(field)
}

struct OnlyField<'a> {
    expected: &'a str,
}

impl<'de> Visitor<'de> for OnlyField<'_> {
    type Value = (&'de str, &'de str);

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.expected)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let (name, value): (_, &RawValue) = fields.next_entry()?.ok_or_else(|| A::Error::invalid_length(0, &self))?;
        match fields.next_key::<IgnoredAny>()? {
            None => Ok((name, value.get())),
            Some(_) => Err(A::Error::invalid_length(2, &self)),
        }
    }
}

/// Fails if the arguments have an unknown field that `policy` refuses. Other mistakes are not reported here, but when
/// the arguments are decoded for use.
#[cold]
fn refuse_unknown(
    method: &'static MethodDescriptor,
    json: &str,
    policy: UnknownFields,
    slot: &mut dyn Slot,
) -> RpcResult<()> {
    let seen = Seen::new(Meter::new(method, json, Charge::Briefly));
    // The arguments are decoded only for a side effect: the decoder records a refusal in `seen.search`.
    seen.search.replace(Search { policy, method: Some(method), ..Search::default() });
    // A single parameter may have been sent without the object around it.
    if let Err(mismatch) = slot.fill_exactly(&message(method, json), &seen)
        && !mismatch.is_missing_field()
    {
        // Any other mistake stops the decoder in the middle of an object. The fields after it only seem to be left out,
        // so the search may have mistaken an unknown field for a typo of one of them.
        return seen.meter.check();
    }
    match seen.search.take().refusal {
        Some(refusal) => Err(misfit(method, &refusal)),
        None => Ok(()),
    }
}

/// Refuses arguments that break a rule of their schema.
fn validate(method: &'static MethodDescriptor, json: &str) -> RpcResult<()> {
    let rules = rules(method);
    let arguments = tree(method, &rules, json)?;
    match rules.schema.violation(&arguments) {
        Some(violation) => Err(misfit(method, &violation)),
        None => Ok(()),
    }
}

/// Refuses arguments with a variant that needs a version of their replicated service above `version`.
pub fn check_version(method: &'static MethodDescriptor, json: &str, version: u32) -> RpcResult<()> {
    let rules = rules(method);
    let arguments = tree(method, &rules, json)?;
    let Some(TooNew { path, since, .. }) = rules.schema.too_new(&arguments, version) else { return Ok(()) };
    let place = if path.is_empty() { "the argument".to_owned() } else { format!("`{}`", brief(path)) };
    let message = format!(
        "{place} of `{}` has a variant that needs version {since} of the service, and the cluster has version \
         {version}: upgrade the remaining nodes, and end any `--hold-version`",
        method.name
    );
    Err(RpcError::new(crate::Code::FailedPrecondition, message).not_executed())
}

/// Names the variants of enums that the arguments of a method can have.
pub fn variants(method: &'static MethodDescriptor) -> Vec<String> {
    rules(method).schema.variants().into_iter().collect()
}

/// Names those that valid arguments have.
pub fn variants_in(method: &'static MethodDescriptor, json: &str) -> RpcResult<Vec<String>> {
    let rules = rules(method);
    let arguments = tree(method, &rules, json)?;
    Ok(rules.schema.variants_in(&arguments).into_iter().collect())
}

/// Arguments as a tree, whose fields have the names of their schema. Fails if the tree would take too much memory.
fn tree(method: &'static MethodDescriptor, rules: &Rules, json: &str) -> RpcResult<Value> {
    meter::check_trees(method, Charge::Briefly, || tree_bytes(json))?;
    rules.parse(&message(method, json)).map_err(|why| misfit(method, &why))
}

/// The error for arguments that are wrong as a whole, or whose mistake `why` locates itself.
fn misfit(method: &MethodDescriptor, why: &dyn std::fmt::Display) -> RpcError {
    RpcError::invalid_argument(format!("the arguments do not fit `{}`: {}", method.name, brief(why)))
        .with_cause(Cause::Misfit)
}

/// The arguments of a command in a log, as a whole message.
///
/// The log may hold `"Ada"` from a release in which the method had a single parameter. If the method has gained
/// parameters since, that value still belongs to the first one: `{"name":"Ada"}`.
#[inline]
pub(crate) fn logged<'a>(method: &MethodDescriptor, json: &'a str) -> Cow<'a, str> {
    match method.parameters {
        Parameters::Fields([first, _, ..]) if !json.trim_ascii_start().starts_with('{') => {
            as_field(first, json).map_or(Cow::Borrowed(json), Cow::Owned)
        }
        Parameters::Fields(_) | Parameters::Message => Cow::Borrowed(json),
    }
}

/// Decodes arguments that may borrow from their text, and also returns whether they may have unknown fields.
///
/// `None` if they are invalid or too large, or need the slower checks of `arguments`: for an integer such as `1.0`, or
/// for a list that serde has buffered, as it does for an untagged enum.
#[inline]
pub(crate) fn in_place<'de, A: Deserialize<'de>>(
    method: &'static MethodDescriptor,
    json: &'de str,
    charge: Charge,
) -> Option<(A, bool)> {
    let seen = Seen::new(Meter::new(method, json, charge));
    let arguments = fast(json, &seen).ok()?;
    if seen.buffered_list() {
        // The list may stand in place of an object. Finding that out needs a type that can be encoded again.
        return None;
    }
    // Serde skips the value of an unknown field.
    Some((arguments, seen.skipped()))
}

/// The object whose only field is `value`; `None` if that is not JSON.
#[cold]
fn as_field(name: &str, value: &str) -> Option<String> {
    let value: &RawValue = serde_json::from_str(value).ok()?;
    Some(format!("{{{}:{value}}}", Value::from(name)))
}

/// Decodes a reply, or describes what is wrong with it. A client is lenient: it accepts whatever serde accepts for the
/// type, and also integers in forms such as `1.0`.
pub(crate) fn reply<R: DeserializeOwned>(json: &[u8]) -> Result<R, String> {
    let text = reply_text(json)?;
    match serde_json::from_str(text) {
        Ok(reply) => Ok(reply),
        Err(error) => exact::reply(text, &error),
    }
}

/// One check of the whole text is faster than one for each string in it.
fn reply_text(json: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(json).map_err(|error| error.to_string())
}

/// Decodes JSON whose mistakes need no explanation.
#[cold]
pub(crate) fn quietly<T: DeserializeOwned>(json: &str) -> Option<T> {
    exact::decode(json).ok()
}

/// Decodes JSON that was encoded from this very type, which may borrow from the text.
#[cold]
pub(crate) fn own<'de, T: Deserialize<'de>>(json: &'de str) -> serde_json::Result<T> {
    fast(json, &Seen::default())
}

/// Reads the text of an optional member. Unlike serde, it does not take null for a missing one.
pub(crate) fn present<'de: 'a, 'a, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'a str>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(|value| Some(value.get()))
}

/// The first attempt, which takes only plain digits for integers and does not track the path to a mistake.
#[inline]
fn fast<'de, A: Deserialize<'de>>(json: &'de str, seen: &Seen) -> serde_json::Result<A> {
    let mut deserializer = serde_json::Deserializer::from_str(json);
    let value = A::deserialize(Strict::<_, Fast>::new(&mut deserializer, seen))?;
    deserializer.end()?;
    Ok(value)
}
