//! What generated mocks need: copies, and a choice between two types.

/// A generated mock, or its stand-in without the feature `testing`.
#[diagnostic::on_unimplemented(message = "`{Self}` is not the mock of a service")]
pub trait SharedMock {
    /// A mock with the same closures. The name is one that no method of a service has.
    fn __share(original: &Self) -> Self;
}

/// Returns a mock that shares the closures of `mock`.
///
/// A mock derives neither `Clone` nor `Debug`. If a service has these supertraits, implement them beside the trait. The
/// implementations compile with and without the feature `testing`:
///
/// ```
/// use std::fmt;
///
/// #[traitwire::service]
/// trait Users: Clone + fmt::Debug + Send + Sync {
///     async fn count(&self) -> traitwire::RpcResult<u64>;
/// }
///
/// impl Clone for UsersMock {
///     fn clone(&self) -> Self {
///         traitwire::clone_mock(self)
///     }
/// }
///
/// impl fmt::Debug for UsersMock {
///     fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
///         f.write_str("UsersMock")
///     }
/// }
/// ```
pub fn clone_mock<M: SharedMock>(mock: &M) -> M {
    M::__share(mock)
}

/// `Yes` if `CONDITION` holds, and otherwise `No`.
pub type Either<const CONDITION: bool, Yes, No> = <(Yes, No) as Choice<CONDITION>>::Chosen;

/// Chooses one type of a pair.
pub trait Choice<const IS_FIRST: bool> {
    /// The chosen type.
    type Chosen;
}

impl<First, Second> Choice<true> for (First, Second) {
    type Chosen = First;
}

impl<First, Second> Choice<false> for (First, Second) {
    type Chosen = Second;
}
