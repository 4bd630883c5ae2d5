//! Keys, as bytes that sort as the keys do. No key's bytes begin with those of another, or with 0x00 or 0xff.
//!
//! - An integer is a byte for its sign and length, and then its significant bytes. So its type can be widened.
//! - A text is 0x02, its bytes with 0xff after each zero, and two zeros. Bytes are written like a text.
//! - A tuple is its parts in turn, and `Reverse` inverts all bits.

use std::borrow::Borrow;
use std::cmp::Reverse;

/// The first byte of zero. That of other numbers is above or below it by their length.
const ZERO: u8 = 0x80;
const TEXT: u8 = 0x02;

/// What can be the key of a table: integers, `bool`, strings, bytes, and tuples and [`Reverse`] of keys.
///
/// For a type of your own, implement [`CustomKey`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the key of a table, which needs to know its order",
    note = "use an integer, `bool`, `String`, bytes or a tuple of those, or implement `table::CustomKey` for it"
)]
pub trait Key {
    #[doc(hidden)]
    fn write_key(&self, bytes: &mut Vec<u8>);

    #[doc(hidden)]
    fn read_key(bytes: &mut &[u8]) -> Option<Self>
    where
        Self: Sized;

    /// Snapshots record this, so that no program reads keys as something else.
    #[doc(hidden)]
    fn key_kind() -> String
    where
        Self: Sized;
}

/// Makes a type of your own a [`Key`]. It sorts as its parts do.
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

/// A key that can begin with a `P`: a string with another string, and a tuple with its first part.
pub trait HasPrefix<P: ?Sized> {
    #[doc(hidden)]
    fn write_prefix(prefix: &P, bytes: &mut Vec<u8>);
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
}

/// A negative number is the inverse of the bytes of its complement.
fn write_integer(number: Result<u128, i128>, bytes: &mut Vec<u8>) {
    let (number, inverse) = number.map_or_else(|negative| (!negative.cast_unsigned(), u8::MAX), |number| (number, 0));
    let digits = &number.to_be_bytes()[number.leading_zeros() as usize / 8..];
    bytes.extend([ZERO + digits.len() as u8].iter().chain(digits).map(|byte| byte ^ inverse));
}

fn read_integer(bytes: &mut &[u8]) -> Option<Result<u128, i128>> {
    let first = *bytes.split_off_first()?;
    let inverse = if first < ZERO { u8::MAX } else { 0 };
    let digits = bytes.split_off(..usize::from((first ^ inverse) - ZERO))?;
    let number = digits.iter().fold(0, |number, digit| number << 8 | u128::from(digit ^ inverse));
    Some(if inverse == 0 { Ok(number) } else { Err(!number.cast_signed()) })
}

macro_rules! integers {
    ($($type:ty),*) => {
        $(impl Key for $type {
            fn write_key(&self, bytes: &mut Vec<u8>) {
                write_integer(u128::try_from(*self).map_err(|_| *self as i128), bytes);
            }

            fn read_key(bytes: &mut &[u8]) -> Option<Self> {
                read_integer(bytes)?.map_or_else(|negative| negative.try_into().ok(), |number| number.try_into().ok())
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

/// Writes a text without its end.
fn begin_text(text: &[u8], bytes: &mut Vec<u8>) {
    bytes.push(TEXT);
    for part in text.split_inclusive(|byte| *byte == 0) {
        bytes.extend_from_slice(part);
        bytes.extend(part.ends_with(&[0]).then_some(u8::MAX));
    }
}

fn read_text(bytes: &mut &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    *bytes = bytes.strip_prefix(&[TEXT])?;
    loop {
        text.extend_from_slice(bytes.split_off(..memchr::memchr(0, bytes)?)?);
        match bytes.split_off(..2)? {
            [_, 0] => return Some(text),
            _ => text.push(0),
        }
    }
}

/// A key for a message, without its type. A reversed number shows as its complement.
pub(super) fn describe(mut bytes: &[u8]) -> String {
    let parts = std::iter::from_fn(|| match *bytes.first()? {
        TEXT => read_text(&mut bytes).map(|text| format!("{:?}", String::from_utf8_lossy(&text))),
        _ => Some(read_integer(&mut bytes)?.map_or_else(|negative| negative.to_string(), |number| number.to_string())),
    });
    format!("({})", traitwire::log::Excerpt(&parts.collect::<Vec<_>>().join(", ")))
}

impl Key for [u8] {
    fn write_key(&self, bytes: &mut Vec<u8>) {
        begin_text(self, bytes);
        bytes.extend([0, 0]);
    }
}

impl Key for str {
    fn write_key(&self, bytes: &mut Vec<u8>) {
        self.as_bytes().write_key(bytes);
    }
}

macro_rules! texts {
    ($($kind:literal: $type:ty $(where $length:ident)?),*) => {
        $(impl<$(const $length: usize)?> Key for $type {
            fn write_key(&self, bytes: &mut Vec<u8>) {
                self[..].write_key(bytes);
            }

            fn read_key(bytes: &mut &[u8]) -> Option<Self> {
                read_text(bytes)?.try_into().ok()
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

texts!("text": String, "bytes": Vec<u8>, "bytes": [u8; N] where N);

impl<K: Key> Key for Reverse<K> {
    fn write_key(&self, bytes: &mut Vec<u8>) {
        let start = bytes.len();
        self.0.write_key(bytes);
        bytes[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }

    fn read_key(bytes: &mut &[u8]) -> Option<Self> {
        let inverted: Vec<_> = bytes.iter().map(|byte| !byte).collect();
        let mut rest = &inverted[..];
        let key = K::read_key(&mut rest)?;
        *bytes = &bytes[bytes.len() - rest.len()..];
        Some(Self(key))
    }

    fn key_kind() -> String {
        format!("reversed {}", K::key_kind())
    }
}

macro_rules! tuples {
    ($(($($part:ident $place:tt),*)),*) => {
        $(impl<A: Key, $($part: Key),*> Key for (A, $($part),*) {
            fn write_key(&self, bytes: &mut Vec<u8>) {
                self.0.write_key(bytes);
                $(self.$place.write_key(bytes);)*
            }

            fn read_key(bytes: &mut &[u8]) -> Option<Self> {
                Some((A::read_key(bytes)?, $($part::read_key(bytes)?),*))
            }

            fn key_kind() -> String {
                format!("({})", [A::key_kind(), $($part::key_kind()),*].join(", "))
            }
        }

        impl<P: Key + ?Sized, A: Borrow<P>, $($part),*> HasPrefix<P> for (A, $($part),*) {
            fn write_prefix(prefix: &P, bytes: &mut Vec<u8>) {
                prefix.write_key(bytes);
            }
        })*
    };
}

tuples!((B 1), (B 1, C 2), (B 1, C 2, D 3), (B 1, C 2, D 3, E 4));
