//! Finds values that JSON cannot hold, with a serializer that writes nothing.

use std::cell::Cell;
use std::fmt;

use serde::ser::{
    Serialize, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant, Serializer,
};

use crate::json::verbatim::RAW_VALUE;

/// A value that JSON cannot hold, and its place in the message.
#[derive(Debug)]
pub(crate) struct Loss {
    what: &'static str,
    /// The path to it, innermost step first.
    steps: Vec<String>,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path: String = self.steps.iter().rev().map(String::as_str).collect();
        match path.trim_start_matches('.') {
            "" => f.write_str(self.what),
            path => write!(f, "`{}`: {}", crate::log::brief(path), self.what),
        }
    }
}

impl std::error::Error for Loss {}

impl serde::ser::Error for Loss {
    /// Never reported: the message has been encoded once already, and the error that this would repeat was returned
    /// then.
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self { what: "the value cannot be encoded", steps: Vec::new() }
    }
}

impl Loss {
    /// The same loss, seen from the value that is one `step` further out.
    #[cold]
    fn within(mut self, step: String) -> Self {
        self.steps.push(step);
        self
    }
}

/// The first value in `message` that JSON cannot hold.
pub(super) fn find(message: &dyn erased_serde::Serialize) -> Option<Loss> {
    message.serialize(Walk { place: Place::Plain, tally: None }).err()
}

/// A hash of everything in a message that JSON may lose: its options and its numbers that are not finite. Two messages
/// that differ only in what JSON keeps have the same hash.
pub(super) fn tally(message: &dyn erased_serde::Serialize) -> u64 {
    let tally = Cell::new(0);
    // A walk with a tally reports no loss.
    let _ = message.serialize(Walk { place: Place::Plain, tally: Some(&tally) });
    tally.get()
}

/// The position of a value, which determines whether a null there would be read as `None`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Plain,
    /// Directly inside `Some`, where null would be read as `None`.
    Some,
    /// The text of raw JSON that is directly inside `Some`.
    RawInSome,
}

/// What a [`tally`] hashes. The numbers begin at 1, because a 0 would leave the initial hash unchanged.
#[derive(Clone, Copy)]
enum Event {
    None = 1,
    Some = 2,
    /// Any null other than `None`.
    Unit = 3,
    NotANumber = 4,
    Infinity = 5,
    NegativeInfinity = 6,
}

/// The serializer that visits one value.
#[derive(Clone, Copy)]
struct Walk<'a> {
    place: Place,
    /// Where to hash what may be lost. If there is none, the first loss ends the walk.
    tally: Option<&'a Cell<u64>>,
}

impl<'a> Walk<'a> {
    fn at(self, place: Place) -> Self {
        Self { place, ..self }
    }

    fn fields(self, place: Place) -> Result<Fields<'a>, Loss> {
        Ok(Fields { walk: self.at(place), count: 0, key: String::new() })
    }

    /// Adds an event to the hash. The multiplication makes the hash depend on the order of the events.
    fn count(self, event: Event) {
        if let Some(tally) = self.tally {
            tally.set(tally.get().wrapping_mul(31).wrapping_add(event as u64));
        }
    }

    /// Ends the walk with a loss, unless it only computes a tally.
    fn lost(self, what: &'static str) -> Result<(), Loss> {
        if self.tally.is_some() { Ok(()) } else { Err(Loss { what, steps: Vec::new() }) }
    }

    /// Visits a value that is written as null. Directly inside `Some`, that is a loss. A walk that computes a `tally`
    /// reports no loss, and adds `event`, the kind of null, to its hash.
    fn null(self, event: Event) -> Result<(), Loss> {
        self.count(event);
        match self.place {
            Place::Plain => Ok(()),
            Place::Some | Place::RawInSome => {
                self.lost("a value whose JSON is null, within `Some`, cannot be distinguished from `None`")
            }
        }
    }

    /// Visits a float. One that is not finite is a loss. A walk that computes a `tally` reports no loss, and adds to
    /// its hash which of the three such values it is.
    fn float(self, float: f64) -> Result<(), Loss> {
        if float.is_finite() {
            return Ok(());
        }
        let event = if float.is_nan() {
            Event::NotANumber
        } else if float < 0.0 {
            Event::NegativeInfinity
        } else {
            Event::Infinity
        };
        self.count(event);
        self.lost("JSON has no number for NaN and infinity")
    }
}

macro_rules! plain {
    ($($method:ident: $ty:ty),* $(,)?) => {
        $(fn $method(self, _: $ty) -> Result<(), Loss> {
            Ok(())
        })*
    };
}

impl<'a> Serializer for Walk<'a> {
    type Ok = ();
    type Error = Loss;
    type SerializeSeq = Fields<'a>;
    type SerializeTuple = Fields<'a>;
    type SerializeTupleStruct = Fields<'a>;
    type SerializeTupleVariant = Fields<'a>;
    type SerializeMap = Fields<'a>;
    type SerializeStruct = Fields<'a>;
    type SerializeStructVariant = Fields<'a>;

    plain! {
        serialize_bool: bool, serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64,
        serialize_i128: i128, serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64,
        serialize_u128: u128, serialize_char: char, serialize_bytes: &[u8],
    }

    fn serialize_f32(self, float: f32) -> Result<(), Loss> {
        self.float(f64::from(float))
    }

    fn serialize_f64(self, float: f64) -> Result<(), Loss> {
        self.float(float)
    }

    fn serialize_str(self, text: &str) -> Result<(), Loss> {
        if self.place == Place::RawInSome && text.trim() == "null" { self.null(Event::Unit) } else { Ok(()) }
    }

    fn serialize_none(self) -> Result<(), Loss> {
        self.null(Event::None)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Loss> {
        self.count(Event::Some);
        value.serialize(self.at(Place::Some))
    }

    fn serialize_unit(self) -> Result<(), Loss> {
        self.null(Event::Unit)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Loss> {
        self.null(Event::Unit)
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, _: &'static str) -> Result<(), Loss> {
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<(), Loss> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Loss> {
        value.serialize(self.at(Place::Plain)).map_err(|loss| loss.within(format!(".{variant}")))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Fields<'a>, Loss> {
        self.fields(Place::Plain)
    }

    fn serialize_tuple(self, _: usize) -> Result<Fields<'a>, Loss> {
        self.fields(Place::Plain)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Fields<'a>, Loss> {
        self.fields(Place::Plain)
    }

    fn serialize_tuple_variant(self, _: &'static str, _: u32, _: &'static str, _: usize) -> Result<Fields<'a>, Loss> {
        self.fields(Place::Plain)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Fields<'a>, Loss> {
        self.fields(Place::Plain)
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Fields<'a>, Loss> {
        let is_raw = name == RAW_VALUE && self.place == Place::Some;
        self.fields(if is_raw { Place::RawInSome } else { Place::Plain })
    }

    fn serialize_struct_variant(self, _: &'static str, _: u32, _: &'static str, _: usize) -> Result<Fields<'a>, Loss> {
        self.fields(Place::Plain)
    }
}

/// Walks the elements of a list, a map or a struct.
struct Fields<'a> {
    walk: Walk<'a>,
    /// The index of the next element.
    count: usize,
    /// The key of the next value.
    key: String,
}

impl Fields<'_> {
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Loss> {
        let at = self.count;
        self.count += 1;
        value.serialize(self.walk).map_err(|loss| loss.within(format!("[{at}]")))
    }

    fn field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Loss> {
        value.serialize(self.walk).map_err(|loss| loss.within(format!(".{name}")))
    }
}

macro_rules! elements {
    ($($interface:ident: $method:ident),*) => {
        $(impl $interface for Fields<'_> {
            type Ok = ();
            type Error = Loss;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Loss> {
                self.element(value)
            }

            fn end(self) -> Result<(), Loss> {
                Ok(())
            }
        })*
    };
}

macro_rules! fields {
    ($($interface:ident),*) => {
        $(impl $interface for Fields<'_> {
            type Ok = ();
            type Error = Loss;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Loss> {
                self.field(name, value)
            }

            fn end(self) -> Result<(), Loss> {
                Ok(())
            }
        })*
    };
}

elements! {
    SerializeSeq: serialize_element, SerializeTuple: serialize_element, SerializeTupleStruct: serialize_field,
    SerializeTupleVariant: serialize_field
}
fields! { SerializeStruct, SerializeStructVariant }

impl SerializeMap for Fields<'_> {
    type Ok = ();
    type Error = Loss;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Loss> {
        // serde_json itself refuses keys that are not finite numbers.
        self.key = serde_json::to_string(key).unwrap_or_default();
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Loss> {
        value.serialize(self.walk).map_err(|loss| loss.within(format!(".{}", self.key.trim_matches('"'))))
    }

    fn end(self) -> Result<(), Loss> {
        Ok(())
    }
}
