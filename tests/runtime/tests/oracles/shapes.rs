//! A service with every shape of message, and random values of its types.

use std::collections::BTreeMap;

use fastrand::Rng;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use traitwire::{Base64, RpcResult};

/// A type with random values. `depth` shrinks toward the leaves.
trait Random {
    fn random(random: &mut Rng, depth: u8) -> Self;
}

fn any<T: Random>(random: &mut Rng, depth: u8) -> T {
    T::random(random, depth)
}

macro_rules! random {
    ($([$($parameter:ident),*] $type:ty: |$random:ident, $depth:pat_param| $value:expr;)*) => {$(
        impl<$($parameter: Random),*> Random for $type {
            fn random($random: &mut Rng, $depth: u8) -> Self {
                $value
            }
        }
    )*};
}

/// Values at both ends and around zero are frequent.
macro_rules! integers {
    ($($type:ident),*) => {$(
        random!([] $type: |random, _| match random.u8(..6) {
            0 => 0,
            1 => $type::MIN,
            2 => $type::MAX,
            _ => random.$type(..) >> random.u32(..$type::BITS),
        };);
    )*};
}

integers!(u8, i8, u16, i32, u32, i64, u64, i128, u128);

random! {
    [] (): |_random, _| ();
    [] bool: |random, _| random.bool();
    [] char: |random, _| if random.bool() { random.char(..) } else { random.char('\0'..'\u{80}') };
    [] f32: |random, depth| Some(f32::from_bits(any(random, depth))).filter(|it| it.is_normal()).unwrap_or(0.0);
    [] f64: |random, depth| Some(f64::from_bits(any(random, depth))).filter(|it| it.is_normal()).unwrap_or(0.0);
    [] String: |random, _| (0..[0, 1, 5, 70][random.usize(..4)]).map(|_| any::<char>(random, 0)).collect();
    [] Base64: |random, _| any::<String>(random, 0).into_bytes().into();
    [T] Option<T>: |random, depth| (depth > 0 && random.bool()).then(|| any(random, depth - 1));
    [T] Box<T>: |random, depth| Box::new(any(random, depth));
    [T] Vec<T>: |random, depth| (0..random.u8(..=depth)).map(|_| any(random, depth - 1)).collect();
    [T] [T; 3]: |random, depth| std::array::from_fn(|_| any(random, depth));
    [A, B] (A, B): |random, depth| (any(random, depth), any(random, depth));
    [T] BTreeMap<String, T>: |random, depth| any::<Vec<_>>(random, depth).into_iter().collect();
    [T] BTreeMap<u64, T>: |random, depth| any::<Vec<_>>(random, depth).into_iter().collect();
    [T] BTreeMap<i32, T>: |random, depth| any::<Vec<_>>(random, depth).into_iter().collect();
    [] Value: |random, depth| match random.u8(..7) {
        0 => Value::Null,
        1 => json!(random.bool()),
        2 => json!(any::<i32>(random, 0)),
        3 => json!(f64::from(any::<i32>(random, 0)) + 0.25),
        4 => json!(any::<String>(random, 0)),
        5 => json!(any::<Vec<Value>>(random, depth)),
        _ => json!(any::<BTreeMap<String, Value>>(random, depth)),
    };
}

macro_rules! structs {
    ($($(#[$outer:meta])* $name:ident { $($(#[$inner:meta])* $field:ident: $type:ty),* $(,)? })*) => {$(
        #[derive(Serialize, Deserialize, JsonSchema)]
        $(#[$outer])*
        struct $name { $($(#[$inner])* $field: $type),* }
        random!([] $name: |_random, _depth| Self { $($field: any(_random, _depth)),* };);
    )*};
}

structs! {
    /// A point in the plane.
    Point { x: f64, y: f32 }
    Nothing {}
    Scalars {
        flag: bool, byte: u8, small: i8, short: u16, int: i32, unsigned: u32, long: i64, id: u64, letter: char,
        /// Any text.
        text: String, bytes: Vec<u8>, encoded: Base64, unit: (), nothing: Nothing,
        #[schemars(extend("x-field-type" = "sint32"))] folded: i32,
        #[schemars(extend("x-field-type" = "sint64"))] folded_long: Vec<i64>,
        #[schemars(extend("x-field-type" = "fixed32"))] fixed: Vec<u32>,
        #[schemars(extend("x-field-type" = "sfixed64", "x-field" = 4_000))] fixed_long: Option<i64>,
    }
    Wide { signed: i128, unsigned: u128, maybe: Option<u128> }
    Collections {
        flags: Vec<bool>, reals: Vec<f64>, texts: Vec<String>, lists: Vec<Vec<i64>>, gaps: Vec<Option<Point>>,
        maybe_list: Option<Vec<u32>>, maybe_map: Option<BTreeMap<String, bool>>, pair: (u8, String), three: [f32; 3],
        names: BTreeMap<String, Point>, balances: BTreeMap<u64, i64>, nested: BTreeMap<i32, Vec<String>>,
        holes: BTreeMap<String, Option<u64>>, colors: Vec<Color>,
    }
    Tree { value: i64, children: Vec<Tree>, next: Option<Box<Tree>> }
    Fields {
        maybe: Option<String>, any: Value, anys: Vec<Value>, object: BTreeMap<String, Value>,
        #[serde(default = "three")] retries: u32,
        #[serde(default, skip_serializing_if = "Option::is_none")] note: Option<Point>,
        #[serde(rename = "with-dash")] with_dash: bool,
        #[serde(rename = "camelCase")] camel: u8,
        #[serde(flatten)] point: Point,
        #[schemars(extend("x-field-type" = "string"))] as_text: Value,
    }
    #[serde(deny_unknown_fields)]
    Enums {
        color: Color, maybe: Option<Color>, external: Vec<External>, internal: Vec<Internal>,
        adjacent: Option<Adjacent>, untagged: Vec<Untagged>,
    }
}

fn three() -> u32 {
    3
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Color {
    /// Like the sky.
    Blue,
    DarkRed,
}

#[derive(Serialize, Deserialize, JsonSchema)]
enum External {
    Plain,
    Count(u64),
    Maybe(Option<String>),
    Line { from: Point, rest: Vec<External> },
    Pair(u8, bool),
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Internal {
    Circle { radius: f64, label: Option<String> },
    Tree(Tree),
    Empty,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", content = "value")]
enum Adjacent {
    At(Point),
    Many(Vec<i64>),
    Empty,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
enum Untagged {
    Number(i32),
    Texts(Vec<String>),
}

random! {
    [] Color: |random, _| if random.bool() { Self::Blue } else { Self::DarkRed };
    [] External: |random, depth| match random.u8(..5) {
        0 => Self::Plain,
        1 => Self::Count(any(random, depth)),
        2 => Self::Maybe(any(random, depth)),
        3 => Self::Line { from: any(random, depth), rest: any(random, depth) },
        _ => Self::Pair(any(random, depth), any(random, depth)),
    };
    [] Internal: |random, depth| match random.u8(..3) {
        0 => Self::Circle { radius: any(random, depth), label: any(random, depth) },
        1 => Self::Tree(any(random, depth)),
        _ => Self::Empty,
    };
    [] Adjacent: |random, depth| match random.u8(..3) {
        0 => Self::At(any(random, depth)),
        1 => Self::Many(any(random, depth)),
        _ => Self::Empty,
    };
    [] Untagged: |random, depth| any::<Option<_>>(random, depth).map_or(Self::Number(any(random, 0)), Self::Texts);
}

/// The reply of a method.
pub(crate) struct Shape {
    /// The JSON of a random value.
    pub(crate) random: fn(&mut Rng) -> String,
    /// Reads JSON as the Rust type, and writes that.
    pub(crate) rewrite: fn(&[u8]) -> serde_json::Result<String>,
}

const fn shape<T: Random + Serialize + DeserializeOwned>() -> Shape {
    Shape {
        random: |random| serde_json::to_string(&any::<T>(random, 3)).expect("all types are JSON"),
        rewrite: |json| serde_json::to_string(&serde_json::from_slice::<T>(json)?),
    }
}

macro_rules! service {
    ($($method:ident: $type:ty),*) => {
        /// Has every shape.
        #[traitwire::service(grpc = "shapes.v1")]
        trait Shapes: Send + Sync {
            $(async fn $method(&self) -> RpcResult<$type>;)*
        }

        pub(crate) static SERVICE: &traitwire::ServiceDescriptor = &SHAPES_SERVICE;

        /// In the order of the methods.
        pub(crate) static SHAPES: &[Shape] = &[$(shape::<$type>()),*];
    };
}

service!(
    scalars: Scalars, wide: Wide, collections: Collections, tree: Tree, fields: Fields, enums: Enums, unit: (),
    number: u64, maybe: Option<Point>, list: Vec<Color>, map: BTreeMap<u64, String>, color: Color, external: External,
    any: Value
);
