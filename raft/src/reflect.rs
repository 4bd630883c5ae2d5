//! Looks into any value that serde can write, one level at a time.
//!
//! `Serialize` drives its serializer through the whole value. [`Reflect`] stops after one level, and hands each child
//! over as a trait object. So the code that uses it is not generic, and can skip a large field at no cost.

mod by_hand;
pub(crate) mod json;
mod serializer;
pub(crate) mod sort_key;

use serde::Serialize;

pub use self::by_hand::{Sorted, SortedMap, Struct, VisitEntry};

/// A unit struct with this name stands for a table, which `rows::serde_context` hands over separately.
pub(crate) const TABLE_MARKER: &str = "$traitwire::Table";

/// A value whose type is erased. Everything that implements `Serialize` is one.
pub trait Reflect {
    /// Shows the outermost level of the value to a visitor.
    ///
    /// # Errors
    /// If the visitor or the value's own code stops.
    fn reflect(&self, visitor: &mut dyn Visitor) -> Result<(), Stop>;

    /// The value as a map that can be read from any key on, if it is one.
    fn as_sorted_map(&self) -> Option<&dyn SortedMap> {
        None
    }
}

impl<T: Serialize + ?Sized> Reflect for T {
    fn reflect(&self, visitor: &mut dyn Visitor) -> Result<(), Stop> {
        self.serialize(serializer::OneLevel(visitor))
    }
}

/// Receives one level of a value: a single leaf, or a group with its children.
pub trait Visitor {
    fn leaf(&mut self, leaf: Leaf<'_>) -> Result<(), Stop>;
    fn begin(&mut self, group: Group) -> Result<(), Stop>;
    fn child(&mut self, label: Label<'_>, value: &dyn Reflect) -> Result<(), Stop>;
    fn end(&mut self, group: Group) -> Result<(), Stop>;
}

/// A value without children.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Leaf<'a> {
    Null,
    Bool(bool),
    Signed(i128),
    Unsigned(u128),
    F32(f32),
    F64(f64),
    Text(&'a str),
    Bytes(&'a [u8]),
    /// The text of a `RawValue`.
    Json(&'a str),
    Table,
}

/// A value with children.
#[derive(Clone, Copy, Debug)]
pub struct Group {
    pub(crate) shape: Shape,
    /// The name of the variant, if the value is an enum.
    pub(crate) variant: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Shape {
    Struct,
    /// With this many entries.
    Map(usize),
    Sequence,
    /// The only child is the content of a variant.
    Newtype,
}

/// What a child is called in its group.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "a key has no type any more")]
#[non_exhaustive]
pub enum Label<'a> {
    /// The name of a field, or the key in a map.
    Key(&'a dyn Reflect),
    Position(usize),
}

/// Why a visit has ended early.
#[derive(Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Stop {
    /// The visitor has what it wanted.
    #[error("the visit is done")]
    Done,
    /// The visitor has reached one of its limits.
    #[error("the value is too large")]
    TooLarge,
    /// The value's `Serialize` has failed with this message.
    #[error("{0}")]
    Failed(String),
}

impl serde::ser::Error for Stop {
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        Self::Failed(message.to_string())
    }
}

/// The outermost level of a value, without its children.
pub(crate) enum Outside {
    Leaf,
    Table,
    Group(Group),
}

/// Finds out what kind of value this is, whatever its size.
pub(crate) fn outside(value: &dyn Reflect) -> Outside {
    struct Peek(Outside);

    impl Visitor for Peek {
        fn leaf(&mut self, leaf: Leaf<'_>) -> Result<(), Stop> {
            if matches!(leaf, Leaf::Table) {
                self.0 = Outside::Table;
            }
            Ok(())
        }

        fn begin(&mut self, group: Group) -> Result<(), Stop> {
            self.0 = Outside::Group(group);
            Err(Stop::Done)
        }

        fn child(&mut self, _: Label<'_>, _: &dyn Reflect) -> Result<(), Stop> {
            Err(Stop::Done)
        }

        fn end(&mut self, _: Group) -> Result<(), Stop> {
            Ok(())
        }
    }

    let mut peek = Peek(Outside::Leaf);
    // A value that fails before it has begun counts as a leaf. Writing it reports the failure.
    let _ = value.reflect(&mut peek);
    peek.0
}

/// What [`for_each_child`] calls.
pub(crate) type VisitChild<'a> = dyn FnMut(Label<'_>, &dyn Reflect) -> Result<(), Stop> + 'a;

/// Calls `visit` for each field, entry or item of a value, until it returns an error.
pub(crate) fn for_each_child(value: &dyn Reflect, visit: &mut VisitChild<'_>) -> Result<(), Stop> {
    struct Children<'a, 'b>(&'a mut VisitChild<'b>);

    impl Visitor for Children<'_, '_> {
        fn leaf(&mut self, _: Leaf<'_>) -> Result<(), Stop> {
            Ok(())
        }

        fn begin(&mut self, _: Group) -> Result<(), Stop> {
            Ok(())
        }

        fn child(&mut self, label: Label<'_>, value: &dyn Reflect) -> Result<(), Stop> {
            (self.0)(label, value)
        }

        fn end(&mut self, _: Group) -> Result<(), Stop> {
            Ok(())
        }
    }

    value.reflect(&mut Children(visit))
}
