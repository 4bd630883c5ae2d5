//! What an author says must always hold of a state.

use std::any::{Any, TypeId, type_name};
use std::fmt;
use std::sync::Arc;

/// Named conditions that a replicated state must meet after every command and timer.
///
/// Declare them once, and give them to [`Check::invariants`](crate::Check::invariants) and to the simulator.
///
/// ```
/// use traitwire::Invariants;
///
/// #[derive(Default)]
/// struct Shop {
///     delivered: u64,
///     sold: u64,
/// }
///
/// let invariants = Invariants::<Shop>::new().with("nothing is oversold", |shop| shop.sold <= shop.delivered);
/// assert_eq!(invariants.first_broken(&Shop::default()), None);
/// assert_eq!(invariants.first_broken(&Shop { delivered: 1, sold: 2 }), Some("nothing is oversold"));
/// ```
pub struct Invariants<S>(Vec<(Arc<str>, Condition<S>)>);

type Condition<S> = Arc<dyn Fn(&S) -> bool + Send + Sync>;

impl<S> Invariants<S> {
    /// An empty list.
    pub fn new() -> Self {
        Self(Vec::new())
    }

    /// Adds an invariant. A report calls it by `name`, so write that as a sentence.
    #[must_use]
    pub fn with(mut self, name: &str, holds: impl Fn(&S) -> bool + Send + Sync + 'static) -> Self {
        self.0.push((name.into(), Arc::new(holds)));
        self
    }

    /// The name of the first invariant that a state breaks.
    pub fn first_broken(&self, state: &S) -> Option<&str> {
        let (name, _) = self.0.iter().find(|(_, holds)| !holds(state))?;
        Some(name)
    }
}

impl<S> Default for Invariants<S> {
    fn default() -> Self {
        Self::new()
    }
}

impl<S> Clone for Invariants<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S> fmt::Debug for Invariants<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(name, _)| name)).finish()
    }
}

/// One invariant of a state whose type only the target knows.
pub struct AnyInvariant {
    /// What a report calls it.
    pub name: Arc<str>,
    /// The type of the state that it expects.
    pub state_type: TypeId,
    /// The name of that type.
    pub state_name: &'static str,
    /// Whether it holds. It does not for a state of another type.
    pub holds: Condition<dyn Any>,
}

impl<S: 'static> Invariants<S> {
    pub(super) fn into_any(self) -> impl Iterator<Item = AnyInvariant> {
        self.0.into_iter().map(|(name, holds)| AnyInvariant {
            name,
            state_type: TypeId::of::<S>(),
            state_name: type_name::<S>(),
            holds: Arc::new(move |state| state.downcast_ref().is_some_and(&*holds)),
        })
    }
}

impl fmt::Debug for AnyInvariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AnyInvariant").field(&self.name).finish()
    }
}
