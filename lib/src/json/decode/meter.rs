//! Estimates the memory of a caller's arguments while they are decoded, and stops the decoder at their limit.
//!
//! The budget of bodies counts text, but `[{},{},{}]` may become three structs of a kilobyte each. So each element of a
//! list or a map is charged by the size of its type as it is read. The content of strings is not charged, since it is
//! never longer than its text.
//!
//! The estimate errs on the high side, by up to a factor of three or so for ordinary messages.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use serde::de::Error;
use serde_json::Value;
use traitwire_schema::MethodDescriptor;

use super::rules::rules;
use super::widths::Widths;
use crate::call::CallContext;
use crate::error::{RpcError, RpcResult};
use crate::memory::{Memory, Reservation};

/// Beside the length of its text, a message may take this much without a charge. Most never need more, and so never
/// touch a budget.
const FREE_BYTES: usize = 1 << 10;

/// A message reserves at least this much at a time, or else this part of what it has already.
const STEP_BYTES: usize = 4 << 10;
const STEP_PART: usize = 16;

/// The size of a value in serde's buffer.
const BUFFERED_VALUE_BYTES: usize = 32;

/// An untagged enum copies what an outer one has buffered, so a recursive one copies a value once for each level above
/// it. The first levels are usually plain structs and lists.
const LEVELS_WITHOUT_COPIES: usize = 2;

/// Those copies are soon freed, but they take time: about a quarter of a second for each million. So the levels by
/// which the buffered values of a message lie deeper than this add up to at most [`DEEP_LEVELS_MAX`].
const SHALLOW_LEVELS: usize = 8;
const DEEP_LEVELS_MAX: usize = 2_000_000;

/// How the memory of decoded arguments is charged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Charge {
    /// Not at all. A command in the log must be applied, whatever the memory of a node.
    #[default]
    Nothing,
    /// They are dropped before their thread does anything else. So the number of threads bounds such arguments, and
    /// only the limit of one message refuses them.
    Briefly,
    /// They live as long as their handler, and must also find room beside the arguments of other calls.
    Lastingly,
}

/// What serde buffers.
#[derive(Clone, Copy)]
pub(super) enum Buffered {
    /// A value without any inside. Serde copies this many bytes of text for it.
    Scalar {
        text_bytes: usize,
    },
    ListOrObject,
}

/// The memory of one pass over a message.
pub(crate) struct Meter {
    /// What may be built before more must be reserved.
    left: Cell<usize>,
    /// The part of the charge that is for serde's buffers, which are freed once their value is decoded.
    buffer_bytes: Cell<usize>,
    /// How many buffered lists and objects are open.
    buffer_depth: Cell<usize>,
    /// `None` if there is no limit.
    limited: Option<(&'static MethodDescriptor, Charge)>,
    /// Opened when the message first needs it.
    account: RefCell<Option<Box<Account>>>,
}

#[derive(Default)]
struct Account {
    /// `None` unless a server has admitted the current call.
    memory: Option<Arc<Memory>>,
    reservation: Option<Reservation>,
    widths: Option<Widths>,
    /// See [`DEEP_LEVELS_MAX`].
    deep_levels: usize,
    refusal: Option<RpcError>,
}

impl Default for Meter {
    fn default() -> Self {
        Self::with_room(usize::MAX, None)
    }
}

impl Meter {
    /// A meter for the arguments of `method` in `json`.
    #[inline]
    pub(super) fn new(method: &'static MethodDescriptor, json: &str, charge: Charge) -> Self {
        match charge {
            Charge::Nothing => Self::default(),
            Charge::Briefly | Charge::Lastingly => Self::with_room(FREE_BYTES + json.len(), Some((method, charge))),
        }
    }

    #[inline]
    fn with_room(bytes: usize, limited: Option<(&'static MethodDescriptor, Charge)>) -> Self {
        Self {
            left: Cell::new(bytes),
            buffer_bytes: Cell::new(0),
            buffer_depth: Cell::new(0),
            limited,
            account: RefCell::new(None),
        }
    }

    /// Charges `bytes`. The error stops the decoder, and [`Self::check`] then says why.
    #[inline]
    pub(super) fn add<E: Error>(&self, bytes: usize) -> Result<(), E> {
        if self.try_add(bytes) { Ok(()) } else { Err(stop()) }
    }

    /// Charges `bytes` of one of serde's buffers.
    #[inline]
    pub(super) fn add_to_buffer<E: Error>(&self, bytes: usize) -> Result<(), E> {
        self.buffer_bytes.set(self.buffer_bytes.get().saturating_add(bytes));
        self.add(bytes)
    }

    /// Charges a value that serde buffers, and what it may become afterwards, where no meter can see it.
    #[inline]
    pub(super) fn add_buffered<E: Error>(&self, value: Buffered) -> Result<(), E> {
        if self.try_add_buffered(value) { Ok(()) } else { Err(stop()) }
    }

    /// Runs `read`, which buffers the content of a list or an object.
    #[inline]
    pub(super) fn within_buffer<T>(&self, read: impl FnOnce() -> T) -> T {
        self.buffer_depth.set(self.buffer_depth.get() + 1);
        let content = read();
        self.buffer_depth.set(self.buffer_depth.get() - 1);
        content
    }

    /// Runs `read`, which decodes a value completely, and gives back the charge for the buffers that it has used.
    #[inline]
    pub(super) fn freeing_buffers<T>(&self, read: impl FnOnce() -> T) -> T {
        let before = self.buffer_bytes.get();
        let value = read();
        let freed = self.buffer_bytes.replace(before) - before;
        self.left.set(self.left.get().saturating_add(freed));
        value
    }

    /// Fails if the meter has stopped the decoder.
    #[inline]
    pub(super) fn check(&self) -> RpcResult<()> {
        let refusal = self.account.borrow_mut().as_mut().and_then(|account| account.refusal.take());
        refusal.map_or(Ok(()), Err)
    }

    /// What the decoded value has reserved. It must be kept as long as that value.
    #[inline]
    pub(super) fn take_reservation(&self) -> Option<Reservation> {
        self.account.borrow_mut().as_mut()?.reservation.take()
    }

    #[inline]
    fn try_add(&self, bytes: usize) -> bool {
        match self.left.get().checked_sub(bytes) {
            Some(left) => {
                self.left.set(left);
                true
            }
            None => self.reserve_for(bytes),
        }
    }

    fn try_add_buffered(&self, value: Buffered) -> bool {
        let Some((method, _)) = self.limited else { return true };
        let widths = self.with_account(|account| {
            // Deriving a schema is slow, and needless without a limit.
            account.memory.as_ref()?;
            Some(*account.widths.get_or_insert_with(|| rules(method).widths))
        });
        let Some(widths) = widths else { return true };
        let deep_levels = self.buffer_depth.get().saturating_sub(SHALLOW_LEVELS);
        if deep_levels > 0 && !self.with_account(|account| account.try_add_levels(method, deep_levels)) {
            return false;
        }
        let (width, text_bytes) = match value {
            Buffered::Scalar { text_bytes } => (widths.scalar, text_bytes),
            Buffered::ListOrObject => (widths.any, 0),
        };
        let copies = self.buffer_depth.get().saturating_sub(LEVELS_WITHOUT_COPIES);
        let copied_bytes = copies * (BUFFERED_VALUE_BYTES + text_bytes);
        self.buffer_bytes.set(self.buffer_bytes.get().saturating_add(copied_bytes));
        // The list that it ends up in may have twice the room that it needs.
        self.try_add(copied_bytes + 2 * width)
    }

    /// Reserves room for `bytes`, which are more than is left. If there is none, it notes the refusal.
    #[cold]
    fn reserve_for(&self, bytes: usize) -> bool {
        let missing = bytes - self.left.get();
        self.with_account(|account| {
            let reserved = match self.limited {
                Some((method, charge)) => account.reserve(method, charge, missing),
                None => Ok(usize::MAX),
            };
            match reserved {
                Ok(reserved) => self.left.set(reserved - missing),
                Err(refusal) => account.refusal = Some(refusal),
            }
            account.refusal.is_none()
        })
    }

    fn with_account<T>(&self, work: impl FnOnce(&mut Account) -> T) -> T {
        let open = || Account { memory: CallContext::current_memory(), ..Account::default() };
        work(self.account.borrow_mut().get_or_insert_with(|| Box::new(open())))
    }
}

impl Account {
    /// Counts the depth of a buffered value. If the message has too many deep ones, it notes the refusal.
    fn try_add_levels(&mut self, method: &MethodDescriptor, levels: usize) -> bool {
        self.deep_levels += levels;
        if self.deep_levels > DEEP_LEVELS_MAX {
            self.refusal = Some(too_deep(method));
        }
        self.refusal.is_none()
    }

    /// Reserves at least `missing` more bytes, and returns how many.
    fn reserve(&mut self, method: &MethodDescriptor, charge: Charge, missing: usize) -> RpcResult<usize> {
        let Some(memory) = &self.memory else { return Ok(usize::MAX) };
        let reservation = self.reservation.get_or_insert_with(|| memory.decoded.empty_reservation());
        let allowed = memory.decoded_bytes_max.saturating_sub(reservation.bytes());
        if missing > allowed {
            return Err(too_large(method, memory));
        }
        let step = STEP_BYTES.max(reservation.bytes() / STEP_PART).clamp(missing, allowed);
        match charge {
            Charge::Lastingly => reservation.grow(step)?,
            Charge::Briefly | Charge::Nothing => reservation.merge(memory.decoded.reserve_unchecked(step)),
        }
        Ok(step)
    }
}

/// The error with which the meter stops a decoder. No caller sees it.
#[cold]
fn stop<E: Error>() -> E {
    E::custom("the value takes too much memory")
}

/// Another attempt could not succeed, so the code is not `resource_exhausted`.
fn too_large(method: &MethodDescriptor, memory: &Memory) -> RpcError {
    RpcError::invalid_argument(format!(
        "the arguments of `{}` would take more than {} bytes of memory once decoded, the limit of this server: send \
         shorter lists, and no unknown fields",
        method.name, memory.decoded_bytes_max
    ))
}

fn too_deep(method: &MethodDescriptor) -> RpcError {
    RpcError::invalid_argument(format!(
        "the values in the arguments of `{}` would add up to more than {DEEP_LEVELS_MAX} levels of nesting once \
         decoded, the limit of this server: send fewer or flatter values",
        method.name
    ))
}

/// Fails if a check of the current call must not build trees of `serde_json::Value` that take `bytes()` together.
pub(super) fn check_trees(method: &MethodDescriptor, charge: Charge, bytes: impl FnOnce() -> usize) -> RpcResult<()> {
    if charge != Charge::Nothing
        && let Some(memory) = CallContext::current_memory()
        && bytes() > memory.decoded_bytes_max
    {
        return Err(too_large(method, &memory));
    }
    Ok(())
}

/// About how much memory a JSON text takes as a `serde_json::Value`, beside the content of its strings.
pub fn tree_bytes(json: &str) -> usize {
    const VALUE_BYTES: usize = size_of::<Value>();
    let mut bytes = 0_usize;
    let mut characters = json.bytes();
    while let Some(character) = characters.next() {
        let added = match character {
            // A list or an object begins with room for four values, and may have twice the room that it needs.
            b'[' | b'{' => 4 * VALUE_BYTES,
            b',' => 2 * VALUE_BYTES,
            // A member also has a name and a hash.
            b':' => 4 * size_of::<String>(),
            b'"' => {
                skip_string(&mut characters);
                0
            }
            _ => 0,
        };
        bytes = bytes.saturating_add(added);
    }
    bytes
}

/// Takes the rest of a string, with its closing quote.
fn skip_string(characters: &mut std::str::Bytes<'_>) {
    while let Some(character) = characters.next() {
        match character {
            b'"' => return,
            b'\\' => drop(characters.next()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_structure_of_a_text_makes_a_tree_large() {
        let empty = tree_bytes(r#"[""]"#);
        assert_eq!(tree_bytes(r#"["[{,:\"[,\\"]"#), empty);
        assert_eq!(tree_bytes(r#"["\\",0]"#), empty + 2 * size_of::<Value>());
        assert_eq!(tree_bytes("[[[]]]"), 3 * empty);
        assert_eq!(tree_bytes(r#""never closed ["#), 0);
    }
}
