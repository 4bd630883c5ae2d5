//! The rules, by number and name.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Declares [`Rule`] from the table of rules: the number and the title of each.
macro_rules! rules {
    ($(#[doc = $description:tt] $rule:ident = ($number:literal, $title:literal),)*) => {
        /// A kind of change. Lock files contain the numbers, so they never change.
        ///
        /// `R28` is missing on purpose. It stands for trivial changes, such as documentation, which are never reported.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Rule {
            $(#[doc = $description] $rule = $number,)*
        }

        impl Rule {
            const ALL: &[Self] = &[$(Self::$rule,)*];

            /// A short name for lists.
            pub const fn title(self) -> &'static str {
                match self {
                    $(Self::$rule => $title,)*
                }
            }
        }
    };
}

rules! {
    /// The meaning of the change is not known.
    Undecided = (0, "cannot decide"),
    /// A method or one of its names is removed.
    Removed = (1, "method or name removed"),
    /// A method or a service is new, or a method has a new name.
    Added = (2, "method or name added"),
    /// A call may no longer be repeated as freely.
    IdempotencyWeakened = (3, "idempotency weakened"),
    /// A call may be repeated more freely.
    IdempotencyStrengthened = (4, "idempotency strengthened"),
    /// The number of messages of a call, or the positions of its arguments, have changed.
    CallChanged = (5, "messages or positions of a call changed"),
    /// A field has another name.
    FieldRenamed = (6, "field renamed"),
    /// A required field is new.
    RequiredFieldAdded = (7, "required field added"),
    /// An optional field is new.
    OptionalFieldAdded = (8, "optional field added"),
    /// A field is removed.
    FieldRemoved = (9, "field removed"),
    /// A field may no longer be absent or null.
    MadeRequired = (10, "made required"),
    /// A field may be absent or null.
    MadeOptional = (11, "made optional or nullable"),
    /// A value has an entirely different type.
    TypeChanged = (12, "type changed"),
    /// More types of values are allowed.
    TypeWidened = (13, "type widened"),
    /// Fewer types of values are allowed.
    TypeNarrowed = (14, "type narrowed"),
    /// An enum has a new value.
    VariantAdded = (15, "enum value added"),
    /// An enum has lost a value.
    VariantRemoved = (16, "enum value removed"),
    /// The variants of an enum are tagged in another way.
    TaggingChanged = (17, "enum tagging changed"),
    /// A list has become something else, or a tuple has another length.
    StructureChanged = (18, "list, map or tuple changed"),
    /// Bounds are tighter.
    BoundsTightened = (19, "bounds tightened"),
    /// Bounds are looser or removed.
    BoundsLoosened = (20, "bounds loosened"),
    /// Unknown fields are no longer allowed.
    Closed = (21, "unknown fields refused"),
    /// Unknown fields are allowed and ignored.
    Opened = (22, "unknown fields allowed"),
    /// The default of an optional field has changed.
    DefaultChanged = (23, "default changed"),
    /// A number or a string has another format.
    FormatChanged = (24, "format changed"),
    /// A method has gained or lost an error of its own.
    ErrorChanged = (25, "error added or removed"),
    /// A reserved name is used, or no longer reserved.
    ReservedName = (26, "reserved name"),
    /// A method is removed soon after its deprecation, or after an unknown time.
    DeprecatedBriefly = (27, "removed soon after deprecation"),
    /// A service promises less compatibility than before, or lacks a version that its clusters need.
    LevelLowered = (29, "compatibility level lowered"),
}

impl Rule {
    /// All rules, by number.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::ALL.iter().copied()
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "R{:02}", *self as u8)
    }
}

impl FromStr for Rule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let rule = Self::all().find(|rule| rule.to_string() == text);
        rule.ok_or_else(|| format!("unknown rule `{text}`: rules are R00 to R29, as in reports"))
    }
}

impl Serialize for Rule {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Rule {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}
