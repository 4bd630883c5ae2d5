//! What can be the key of a table, and how each type is put together from the parts in `rows::key_encoding`.
//!
//! A tuple or a struct is its parts in turn, and `Reverse` inverts all bits. A variant begins with its discriminant.
//! These bytes are stored, so the encoding must never change.

mod parts;
mod values;

use std::cmp::Reverse;
use std::sync::Arc;

pub use self::parts::{HasParts, HasPrefix, StartsWithParts};
use crate::rows::key_encoding::{
    Integer, begin_text, invert, read_integer, read_text, read_uuid, starts_with_text, write_integer, write_text,
};

/// What can be the key of a table: integers, `bool`, `char`, `Duration`, strings and bytes, and tuples, `Option` and
/// [`Reverse`] of keys. The features `uuid` and `chrono` add the types of those crates.
///
/// For a type of your own, [derive it](derive@super::Key). To wrap another crate's type, implement [`CustomKey`].
///
/// ```
/// use traitwire_raft::table::{Key, TableSet};
///
/// #[derive(Debug, PartialEq, Key)]
/// enum Owner {
///     Bank,
///     Customer { number: u64 },
/// }
///
/// let owners = TableSet::from([Owner::Customer { number: 7 }, Owner::Bank]);
/// assert_eq!(owners.first(), Some(Owner::Bank));
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the key of a table, which needs to know its order",
    note = "if it is a type of your own, add `#[derive(traitwire_raft::table::Key)]` to it",
    note = "for `Uuid` or a type of `chrono`, enable the feature `uuid` or `chrono` of `traitwire-raft`",
    note = "wrap any other type in a struct of your own, and implement `table::CustomKey` for that struct"
)]
pub trait Key {
    /// Appends the encoded key.
    #[doc(hidden)]
    fn write_key(&self, bytes: &mut Vec<u8>);

    /// Decodes a key from the start of `bytes`, and advances them past it. `None` if they have no key of this type.
    #[doc(hidden)]
    fn read_key(bytes: &mut &[u8]) -> Option<Self>
    where
        Self: Sized;

    /// Names the encoding, such as `(text, integer)`. Snapshots record it, so that no binary misreads their keys.
    #[doc(hidden)]
    fn key_kind() -> String
    where
        Self: Sized;

    /// The encoded length of each part of a tuple or a struct. Any other key has one part.
    #[doc(hidden)]
    fn part_lengths(&self) -> Vec<usize> {
        let mut bytes = Vec::new();
        self.write_key(&mut bytes);
        vec![bytes.len()]
    }
}

/// Makes a type of your own a [`Key`](trait@Key) by a conversion, if its fields are not keys. It sorts as its parts do.
///
/// ```
/// use traitwire_raft::table::{CustomKey, Table};
///
/// #[derive(Debug, PartialEq)]
/// struct OrderId(u64);
///
/// impl CustomKey for OrderId {
///     type Parts = u64;
///
///     fn to_parts(&self) -> u64 {
///         self.0
///     }
///
///     fn from_parts(number: u64) -> Self {
///         Self(number)
///     }
/// }
///
/// let paid = Table::from([(OrderId(9), true), (OrderId(7), false)]);
/// assert_eq!(paid.first(), Some((OrderId(7), false)));
/// ```
pub trait CustomKey {
    /// The key that stands for this one.
    type Parts: Key;

    /// Different values must have different parts.
    fn to_parts(&self) -> Self::Parts;

    /// The inverse of [`CustomKey::to_parts`].
    fn from_parts(parts: Self::Parts) -> Self;
}

#[diagnostic::do_not_recommend]
impl<T: CustomKey> Key for T {
    fn write_key(&self, bytes: &mut Vec<u8>) {
        self.to_parts().write_key(bytes);
    }

    fn read_key(bytes: &mut &[u8]) -> Option<Self> {
        Key::read_key(bytes).map(Self::from_parts)
    }

    fn key_kind() -> String {
        T::Parts::key_kind()
    }

    fn part_lengths(&self) -> Vec<usize> {
        self.to_parts().part_lengths()
    }
}

macro_rules! integers {
    ($($type:ty),*) => {
        $(impl Key for $type {
            fn write_key(&self, bytes: &mut Vec<u8>) {
                let integer = match u128::try_from(*self) {
                    Ok(number) => Integer::NonNegative(number),
                    Err(_) => Integer::Negative(*self as i128),
                };
                write_integer(integer, bytes);
            }

            fn read_key(bytes: &mut &[u8]) -> Option<Self> {
                match read_integer(bytes)? {
                    Integer::NonNegative(number) => number.try_into().ok(),
                    Integer::Negative(number) => number.try_into().ok(),
                }
            }

            fn key_kind() -> String {
                "integer".to_owned()
            }
        })*
    };
}

integers!(u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize);

impl CustomKey for bool {
    type Parts = u8;

    fn to_parts(&self) -> u8 {
        (*self).into()
    }

    fn from_parts(number: u8) -> Self {
        number > 0
    }
}

/// Shows an encoded key in a message, such as `("ada", 300)`, without knowing its type. A reversed number shows as its
/// complement.
pub(super) fn describe(mut bytes: &[u8]) -> String {
    let mut parts = Vec::new();
    while let Some(part) = describe_next_part(&mut bytes) {
        parts.push(part);
    }
    format!("({})", traitwire::log::Excerpt(&parts.join(", ")))
}

/// Decodes and shows one text, UUID or integer. `None` at the end, or if the bytes are none of those.
fn describe_next_part(bytes: &mut &[u8]) -> Option<String> {
    if starts_with_text(bytes) {
        let text = read_text(bytes)?;
        return Some(format!("{:?}", String::from_utf8_lossy(&text)));
    }
    if let Some(uuid) = read_uuid(bytes) {
        let hex = format!("{:032x}", u128::from_be_bytes(uuid));
        return Some([&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-"));
    }
    match read_integer(bytes)? {
        Integer::NonNegative(number) => Some(number.to_string()),
        Integer::Negative(number) => Some(number.to_string()),
    }
}

impl Key for [u8] {
    fn write_key(&self, bytes: &mut Vec<u8>) {
        write_text(self, bytes);
    }
}

impl Key for str {
    fn write_key(&self, bytes: &mut Vec<u8>) {
        self.as_bytes().write_key(bytes);
    }
}

/// Implements `Key` and [`HasPrefix`] for types that are encoded as texts. Each is read as the type after `from`, and
/// `where N` declares an array's length.
macro_rules! texts {
    ($($kind:literal: $type:ty, from $read:ty $(where $length:ident)?;)*) => {
        $(impl<$(const $length: usize)?> Key for $type {
            fn write_key(&self, bytes: &mut Vec<u8>) {
                self[..].write_key(bytes);
            }

            fn read_key(bytes: &mut &[u8]) -> Option<Self> {
                <$read>::try_from(read_text(bytes)?).ok().map(Self::from)
            }

            fn key_kind() -> String {
                $kind.to_owned()
            }
        }

        impl<P: AsRef<[u8]> + ?Sized, $(const $length: usize)?> HasPrefix<P> for $type {
            fn write_prefix(prefix: &P, bytes: &mut Vec<u8>) {
                begin_text(prefix.as_ref(), bytes);
            }
        })*
    };
}

texts! {
    "text": String, from String;
    "text": Arc<str>, from String;
    "text": Box<str>, from String;
    "bytes": Vec<u8>, from Vec<u8>;
    "bytes": [u8; N], from [u8; N] where N;
}

impl<K: Key> Key for Reverse<K> {
    fn write_key(&self, bytes: &mut Vec<u8>) {
        let start = bytes.len();
        self.0.write_key(bytes);
        invert(&mut bytes[start..]);
    }

    fn read_key(bytes: &mut &[u8]) -> Option<Self> {
        // Only the inner key knows where it ends, so all remaining bytes are inverted for it.
        let inverted: Vec<_> = bytes.iter().map(|byte| !byte).collect();
        let mut rest = &inverted[..];
        let key = K::read_key(&mut rest)?;
        let consumed = inverted.len() - rest.len();
        *bytes = &bytes[consumed..];
        Some(Self(key))
    }

    fn key_kind() -> String {
        format!("reversed {}", K::key_kind())
    }

    fn part_lengths(&self) -> Vec<usize> {
        self.0.part_lengths()
    }
}

/// Implements `Key` for tuples. The first part is `A`, and each further one is given as its type parameter and its
/// position.
macro_rules! tuples {
    ($(($($part:ident $position:tt),*)),*) => {
        $(impl<A: Key, $($part: Key),*> Key for (A, $($part),*) {
            fn write_key(&self, bytes: &mut Vec<u8>) {
                self.0.write_key(bytes);
                $(self.$position.write_key(bytes);)*
            }

            fn read_key(bytes: &mut &[u8]) -> Option<Self> {
                Some((A::read_key(bytes)?, $($part::read_key(bytes)?),*))
            }

            fn key_kind() -> String {
                format!("({})", [A::key_kind(), $($part::key_kind()),*].join(", "))
            }

            fn part_lengths(&self) -> Vec<usize> {
                vec![self.0.part_lengths().iter().sum(), $(self.$position.part_lengths().iter().sum()),*]
            }
        })*
    };
}

tuples!((B 1), (B 1, C 2), (B 1, C 2, D 3), (B 1, C 2, D 3, E 4));
