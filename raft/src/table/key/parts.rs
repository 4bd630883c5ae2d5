//! The beginnings of keys, and keys that are given as references to their parts.

use std::borrow::Borrow;

use super::{CustomKey, Key};

/// A key that can begin with a `P`: a string with another string, and a tuple or a struct with its first part.
#[diagnostic::on_unimplemented(
    message = "a key of the type `{Self}` cannot begin with a `{P}`",
    note = "`prefix` takes the first part of a key; for several, write `prefix_by((&first, &second))`"
)]
pub trait HasPrefix<P: ?Sized> {
    /// Appends the bytes with which all encoded keys with this prefix begin.
    #[doc(hidden)]
    fn write_prefix(prefix: &P, bytes: &mut Vec<u8>);
}

/// A key whose first parts can be given as `P`, a tuple of references. `(String, u32, u64)` starts with
/// `(&str,)`, with `(&str, &u32)`, and with all three.
#[diagnostic::on_unimplemented(
    message = "a key of the type `{Self}` does not start with the parts `{P}`",
    note = "pass a tuple of references to its first parts, such as `(&first,)` or `(&first, &second)`"
)]
pub trait StartsWithParts<P> {
    /// Appends the encoded parts.
    #[doc(hidden)]
    fn write_parts(parts: P, bytes: &mut Vec<u8>);
}

/// A key of which `P`, a tuple of references, has all parts.
#[diagnostic::on_unimplemented(
    message = "a key of the type `{Self}` does not consist of the parts `{P}`",
    note = "pass a tuple with a reference to each of its parts, such as `(&first, &second)`"
)]
pub trait HasParts<P>: StartsWithParts<P> {}

#[diagnostic::do_not_recommend]
impl<P: ?Sized, T: CustomKey<Parts: HasPrefix<P>>> HasPrefix<P> for T {
    fn write_prefix(prefix: &P, bytes: &mut Vec<u8>) {
        T::Parts::write_prefix(prefix, bytes);
    }
}

#[diagnostic::do_not_recommend]
impl<P, T: CustomKey<Parts: StartsWithParts<P>>> StartsWithParts<P> for T {
    fn write_parts(parts: P, bytes: &mut Vec<u8>) {
        T::Parts::write_parts(parts, bytes);
    }
}

#[diagnostic::do_not_recommend]
impl<P, T: CustomKey<Parts: HasParts<P>>> HasParts<P> for T {}

/// Implements the traits for a tuple. Each part is given as its type, the type as which it is borrowed, and its
/// position. The parts in the first brackets are those that a caller gives. Each round moves one more there.
macro_rules! tuple {
    ([$($given:ident $borrowed:ident $position:tt),*] [$($rest:ident $rest_borrowed:ident $rest_position:tt),*]) => {
        #[diagnostic::do_not_recommend]
        impl<$($given: Borrow<$borrowed>, $borrowed: Key + ?Sized,)* $($rest),*> StartsWithParts<($(&$borrowed,)*)>
            for ($($given,)* $($rest,)*)
        {
            fn write_parts(parts: ($(&$borrowed,)*), bytes: &mut Vec<u8>) {
                $(parts.$position.write_key(bytes);)*
            }
        }

        tuple!(next [$($given $borrowed $position),*] [$($rest $rest_borrowed $rest_position),*]);
    };
    (next [$($given:ident $borrowed:ident $position:tt),*] []) => {
        #[diagnostic::do_not_recommend]
        impl<$($given: Borrow<$borrowed>, $borrowed: Key + ?Sized),*> HasParts<($(&$borrowed,)*)> for ($($given,)*) {}
    };
    (next [$($given:tt)*] [$next:ident $borrowed:ident $position:tt $(, $($rest:tt)*)?]) => {
        tuple!([$($given)*, $next $borrowed $position] [$($($rest)*)?]);
    };
    ($($part:ident $borrowed:ident $position:tt),*) => {
        #[diagnostic::do_not_recommend]
        impl<P: Key + ?Sized, A: Borrow<P>, $($part),*> HasPrefix<P> for (A, $($part),*) {
            fn write_prefix(prefix: &P, bytes: &mut Vec<u8>) {
                prefix.write_key(bytes);
            }
        }

        tuple!([A P 0] [$($part $borrowed $position),*]);
    };
}

tuple!(B Q 1);
tuple!(B Q 1, C R 2);
tuple!(B Q 1, C R 2, D S 3);
tuple!(B Q 1, C R 2, D S 3, E T 4);
