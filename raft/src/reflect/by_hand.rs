//! The parts from which a state machine builds a view of itself that offers more than serde can.

use super::{Group, Label, Reflect, Shape, Stop, Visitor};

/// A struct with these fields.
#[expect(missing_debug_implementations, reason = "a field has no type any more")]
pub struct Struct<'a>(pub &'a [(&'static str, &'a dyn Reflect)]);

impl Reflect for Struct<'_> {
    fn reflect(&self, visitor: &mut dyn Visitor) -> Result<(), Stop> {
        let group = Group { shape: Shape::Struct, variant: None };
        visitor.begin(group)?;
        for (name, value) in self.0 {
            visitor.child(Label::Key(name), *value)?;
        }
        visitor.end(group)
    }
}

/// Gets the key and the value of an entry.
pub type VisitEntry<'a> = dyn FnMut(&str, &dyn Reflect) -> Result<(), Stop> + 'a;

/// A map whose keys are texts in ascending order. serde can only walk a map from its start, and this can seek.
pub trait SortedMap {
    /// The number of entries.
    fn count(&self) -> usize;

    /// Visits the entries whose keys are `first` or later.
    ///
    /// # Errors
    /// The first error of `visit`.
    fn visit_from(&self, first: &str, visit: &mut VisitEntry<'_>) -> Result<(), Stop>;
}

/// A [`SortedMap`] as a value.
#[derive(Debug)]
pub struct Sorted<M>(pub M);

impl<M: SortedMap> Reflect for Sorted<M> {
    fn reflect(&self, visitor: &mut dyn Visitor) -> Result<(), Stop> {
        let group = Group { shape: Shape::Map(self.0.count()), variant: None };
        visitor.begin(group)?;
        self.0.visit_from("", &mut |key, value| visitor.child(Label::Key(&key), value))?;
        visitor.end(group)
    }

    fn as_sorted_map(&self) -> Option<&dyn SortedMap> {
        Some(&self.0)
    }
}
