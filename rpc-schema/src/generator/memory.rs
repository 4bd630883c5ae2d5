//! The values of earlier messages, which later ones repeat.

use std::collections::VecDeque;

use fastrand::Rng;
use serde_json::{Map, Number, Value};

use super::words::Words;
use crate::schema::{ObjectValidation, Type};

/// How many values are kept. The oldest make room.
const VALUES_MAX: usize = 512;

/// How many items of one list are kept, so that a long list does not displace everything else.
const ITEMS_MAX: usize = 4;

/// An object is kept without its fields of a greater [`weight`]. Otherwise values that contain each other would grow
/// with each call.
const FIELD_WEIGHT_MAX: usize = 16;

/// The number of parts of a value, where a text counts once more for each 64 bytes.
pub(super) fn weight(value: &Value) -> usize {
    1 + match value {
        Value::Array(items) => items.iter().map(weight).sum(),
        Value::Object(fields) => fields.iter().map(|(name, field)| name.len() / 64 + weight(field)).sum(),
        Value::String(text) => text.len() / 64,
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    }
}

/// Who has made a value.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub enum Origin {
    /// It was an argument.
    Caller,
    /// It was in a reply, an error or an event, and so may be an id that no caller could guess.
    Service,
}

#[derive(Debug, Default)]
pub(super) struct Memory(VecDeque<Known>);

#[derive(Debug)]
struct Known {
    /// The name of its field. It is empty for a whole message.
    name: String,
    /// What it stands for: its own name, or for one such as `id`, also that of the field or the method around it.
    words: Words,
    value: Value,
    origin: Origin,
}

/// A field that needs a number or a text.
pub(super) struct Wanted<'a> {
    pub(super) name: &'a str,
    /// Those of its name and its type. For a name such as `id`, also those of the field or the method around it.
    pub(super) words: Words,
    pub(super) kind: Type,
}

/// How likely a new value is beside the known ones, for an id and for anything else.
const NEW_ID_WEIGHT: f64 = 0.7;
const NEW_VALUE_WEIGHT: f64 = 4.0;

/// How well a known value fits a field.
#[derive(Clone, Copy)]
enum Fit {
    /// The service has made it, for the same subject.
    Issued,
    /// A caller has used it for the same subject.
    Used,
    /// The service has made it, and it may be an id of anything.
    Possible,
    Unrelated,
}

impl Fit {
    fn weight(self) -> f64 {
        match self {
            Self::Issued => 16.0,
            Self::Used => 6.0,
            Self::Possible => 3.0,
            Self::Unrelated => 0.2,
        }
    }
}

impl Known {
    fn fit(&self, wanted: &Wanted<'_>) -> Fit {
        let is_related = self.words.share_subject(&wanted.words);
        let has_same_name = self.name == wanted.name;
        match self.origin {
            Origin::Service if is_related => Fit::Issued,
            Origin::Service | Origin::Caller if is_related || has_same_name => Fit::Used,
            Origin::Service if self.name.is_empty() || self.words.is_identifying => Fit::Possible,
            Origin::Service | Origin::Caller => Fit::Unrelated,
        }
    }
}

impl Memory {
    /// `around` names the field or the method that the value is in.
    pub(super) fn add(&mut self, around: &Words, name: &str, value: &Value, origin: Origin) {
        let own = Words::of(name);
        let words = if own.is_bare() { own.and(around) } else { own };
        let value = match value {
            Value::Null | Value::Bool(_) => return,
            Value::Array(items) => {
                for item in items.iter().take(ITEMS_MAX) {
                    self.add(around, name, item, origin);
                }
                return;
            }
            Value::Object(fields) => {
                for (field_name, field) in fields {
                    self.add(&words, field_name, field, origin);
                }
                let small_fields = fields.iter().filter(|(_, field)| weight(field) <= FIELD_WEIGHT_MAX);
                small_fields.map(|(name, field)| (name.clone(), field.clone())).collect()
            }
            Value::Number(_) | Value::String(_) => value.clone(),
        };
        // With duplicates, a value that was repeated once would be repeated more and more often.
        self.0.retain(|known| {
            known.origin != origin || known.name != name || known.value != value || known.words != words
        });
        if self.0.len() == VALUES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Known { name: name.to_owned(), words, value, origin });
    }

    /// The last value that a field of this name has had.
    pub(super) fn latest(&self, name: &str) -> Option<&Value> {
        let found = self.0.iter().rfind(|known| !name.is_empty() && known.name == name)?;
        Some(&found.value)
    }

    pub(super) fn any_message(&self, random: &mut Rng) -> Option<&Value> {
        self.choose(random, |known| known.name.is_empty())
    }

    /// A number or a text for the field `name`. `None` if it should get a new one.
    pub(super) fn scalar(&self, random: &mut Rng, name: &str, kind: Type) -> Option<Value> {
        let has_kind = |known: &Known| kind.allows(&known.value);
        let preferred = match random.u8(..100) {
            0..25 => self.choose(random, |known| known.name == name && has_kind(known)),
            25..50 => self.choose(random, |known| known.origin == Origin::Service && has_kind(known)),
            50..65 => None,
            // The neighbours of a balance or a length are where a comparison is off by one.
            65..70 => {
                let known = self.choose(random, has_kind)?.as_number()?.as_i128()?;
                let neighbour = if random.bool() { known + 1 } else { known - 1 };
                return Number::from_i128(neighbour).map(Value::Number);
            }
            _ => return None,
        };
        preferred.or_else(|| self.choose(random, has_kind)).cloned()
    }

    /// The number or the text that a field most likely asks for. `None` if it should get a new one.
    pub(super) fn likely(&self, random: &mut Rng, wanted: &Wanted<'_>) -> Option<Value> {
        // A name must be new for the call that creates something, and an amount can be anything.
        let mut total = if wanted.words.is_identifying { NEW_ID_WEIGHT } else { NEW_VALUE_WEIGHT };
        let mut chosen = None;
        // Of values that fit equally well, each older one is half as likely as the next.
        let mut met = [0; 4];
        for known in self.0.iter().rev().filter(|known| wanted.kind.allows(&known.value)) {
            let fit = known.fit(wanted);
            let weight = fit.weight() / f64::from(1 << met[fit as usize].min(16));
            met[fit as usize] += 1;
            total += weight;
            if random.f64() * total < weight {
                chosen = Some(&known.value);
            }
        }
        chosen.cloned()
    }

    /// The fields of an object that has some of the names in `rules`. Empty if there is none.
    pub(super) fn fields_like(&self, random: &mut Rng, rules: &ObjectValidation) -> Map<String, Value> {
        let shares_name = |known: &Known| rules.properties.iter().any(|(name, _)| known.value.get(name).is_some());
        self.choose(random, shares_name).and_then(Value::as_object).cloned().unwrap_or_default()
    }

    /// One of the wanted values. Recent ones are more likely to be still valid, so it is the later of two draws.
    fn choose(&self, random: &mut Rng, is_wanted: impl Fn(&Known) -> bool) -> Option<&Value> {
        let wanted: Vec<&Known> = self.0.iter().filter(|known| is_wanted(known)).collect();
        let first = random.choice(0..wanted.len())?;
        let second = random.choice(0..wanted.len())?;
        Some(&wanted[first.max(second)].value)
    }
}
