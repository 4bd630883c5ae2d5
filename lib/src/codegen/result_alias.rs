//! Detects a method of a replicated service that returns a `Result` under another name.
//!
//! The macro sees only how a type is spelt, so it takes an alias such as `BankResult<()>` for a plain reply. The
//! compiler knows the type: a path such as `Reply::<R>::IS_RESULT` means the inherent constant if `R` is a `Result`,
//! and the constant of the trait otherwise.

use std::marker::PhantomData;

/// The type in such paths.
#[derive(Debug)]
pub struct Reply<R>(PhantomData<R>);

impl<T, E> Reply<Result<T, E>> {
    /// Whether the reply is a `Result`.
    pub const IS_RESULT: bool = true;

    /// Generated code names this at the return type, so that the compiler warns there.
    #[deprecated(
        note = "this is a `Result` under another name, so callers get its `Err` as a successful reply. If the \
        method has no log and no callers yet, write `Result<T, E>`. Otherwise that would change its replies, so add a \
        new method. `#[rpc(err_is_reply)]` silences this warning"
    )]
    pub const ALIAS_OF_RESULT: () = ();
}

/// The constants for all other types.
pub trait PlainReply {
    /// Whether the reply is a `Result`.
    const IS_RESULT: bool = false;

    /// Naming this causes no warning.
    const ALIAS_OF_RESULT: () = ();
}

impl<R> PlainReply for Reply<R> {}
