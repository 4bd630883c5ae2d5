//! Compares enums: how their variants are tagged, which are new or removed, and what each contains.

use std::collections::BTreeMap;

use super::message::{Change, Detail, MessageDiff, NARROWED, WIDENED};
use super::{Breaks, Effect, Rule};
use crate::schema::bounds::Moved;
use crate::schema::shape::{More, Object, Shape};
use crate::schema::{Definitions, Schema};

/// A way to read a schema as an enum with tagged variants.
#[derive(Clone, Debug)]
struct Tagging {
    style: Style,
    variants: BTreeMap<String, Variant>,
    /// The version that each marked variant needs.
    since: BTreeMap<String, u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Style {
    /// `"Name"` or `{"Name": content}`.
    External,
    /// `{"tag": "Name", ...}`. The content may also be in a field of its own, which is compared like other fields.
    Internal { tag: String },
}

#[derive(Clone, Debug)]
enum Variant {
    /// The name alone.
    Unit,
    /// The content under the name.
    Content(Box<Schema>),
    /// The fields beside the tag.
    Fields(Object),
}

impl std::fmt::Display for Style {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::External => f.write_str("named by its only key"),
            Self::Internal { tag } => write!(f, "named by the field `{tag}`"),
        }
    }
}

impl MessageDiff<'_> {
    /// Compares two enums whose variants have names, and reports the differences. Returns false, and reports nothing,
    /// if one of them is not such an enum.
    pub(super) fn compare_if_enums(&mut self, path: &str, old: &Shape, new: &Shape) -> bool {
        // With a single alternative on both sides, a struct with one field would pass for an enum.
        if old.alternatives() < 2 && new.alternatives() < 2 {
            return false;
        }
        // A shape can fit several styles of tagging. The first that fits both is used.
        let old_taggings = taggings(old, self.old);
        let new_taggings = taggings(new, self.new);
        let common = old_taggings.iter().find_map(|old| {
            let same = new_taggings.iter().find(|new| new.style == old.style)?;
            Some((old, same))
        });
        let Some((old_tagging, new_tagging)) = common else {
            return self.report_if_tagging_changed(path, (old, &old_taggings), (new, &new_taggings));
        };
        let is_shared = |name: &String| new_tagging.variants.contains_key(name);
        if old.kinds().is_disjoint(&new.kinds()) && !old_tagging.variants.keys().any(is_shared) {
            // An enum of names and a struct with one field can both be read as enums, but have nothing in common.
            return false;
        }
        if let Style::Internal { tag } = &old_tagging.style
            && let Some((before, after)) = self.moved_content(old_tagging, new_tagging)
        {
            let what = format!("what stands beside `{tag}` has moved");
            self.report_tagging(path, what, before, after);
            return true;
        }
        // An `open` enum also reads variants that it does not know.
        for (name, before) in &old_tagging.variants {
            match new_tagging.variants.get(name) {
                Some(after) => self.compare_variant(&format!("{path}/{name}"), before, after),
                None => self.report_variant_removed(&format!("{path}/{name}"), &format!("`{name}`"), new.open),
            }
        }
        for name in new_tagging.variants.keys().filter(|name| !old_tagging.variants.contains_key(*name)) {
            let change = self.variant_added(&format!("{path}/{name}"), &format!("`{name}`"), old.open);
            let mark = new_tagging.since.get(name).map_or(Detail::None, |since| Detail::Since(*since));
            self.report(change.with_detail(mark));
        }
        if old.open && !new.open {
            self.report_no_longer_open(path);
        }
        true
    }

    /// Reports two enums that are tagged in different ways. False, and nothing is reported, unless both are enums.
    fn report_if_tagging_changed(
        &mut self,
        path: &str,
        (old, old_taggings): (&Shape, &[Tagging]),
        (new, new_taggings): (&Shape, &[Tagging]),
    ) -> bool {
        // Having a tagging is not enough, because a struct with one field has one too. And an untagged enum has none.
        let is_enum = |shape: &Shape, taggings: &[Tagging]| {
            let has_object_variants = shape.alternatives() > 1 && !shape.objects.is_empty();
            let mut variants = taggings.iter().flat_map(|tagging| tagging.variants.values());
            has_object_variants || variants.any(|variant| matches!(variant, Variant::Unit))
        };
        let are_enums = is_enum(old, old_taggings) && is_enum(new, new_taggings);
        let are_untagged = old_taggings.is_empty() && new_taggings.is_empty();
        if !are_enums || are_untagged {
            return false;
        }
        let text = |taggings: &[Tagging]| match taggings.first() {
            Some(tagging) => tagging.style.to_string(),
            None => "without names".to_owned(),
        };
        let what = "its variants are tagged in another way".to_owned();
        self.report_tagging(path, what, &text(old_taggings), &text(new_taggings));
        true
    }

    fn report_tagging(&mut self, path: &str, what: String, old: &str, new: &str) {
        let breaks = self.role.breaks(Moved { narrowed: true, widened: true });
        self.report(Change::new(Rule::TaggingChanged, breaks, path, what).was(old).became(new));
    }

    /// Detects a switch between internal tagging, `{"type": "A", "x": 1}`, and adjacent tagging,
    /// `{"type": "A", "content": {"x": 1}}`, in any variant. Returns the old and the new place of the fields, in words.
    fn moved_content(&self, old: &Tagging, new: &Tagging) -> Option<(&'static str, &'static str)> {
        const BESIDE: &str = "fields beside the tag";
        const INSIDE: &str = "fields in a field of their own";
        for (name, old_variant) in &old.variants {
            let Variant::Fields(old_fields) = old_variant else { continue };
            let Some(Variant::Fields(new_fields)) = new.variants.get(name) else { continue };
            if nests_fields_of(new_fields, old_fields, self.new) {
                return Some((BESIDE, INSIDE));
            }
            if nests_fields_of(old_fields, new_fields, self.old) {
                return Some((INSIDE, BESIDE));
            }
        }
        None
    }

    /// Compares the contents of a variant that both enums have.
    fn compare_variant(&mut self, path: &str, old: &Variant, new: &Variant) {
        match (old, new) {
            (Variant::Unit, Variant::Unit) => {}
            (Variant::Content(old), Variant::Content(new)) => self.compare_schemas(path, old, new),
            (Variant::Fields(old), Variant::Fields(new)) => self.compare_objects(path, old, new),
            _ => {
                let text = |variant: &Variant, definitions: &Definitions| match variant {
                    Variant::Unit => "a name alone".to_owned(),
                    Variant::Content(schema) => Shape::new(schema, definitions).to_string(),
                    Variant::Fields(_) => "fields".to_owned(),
                };
                let what = "what the variant holds is of another kind";
                let change = Change::new(Rule::TypeChanged, Breaks::BOTH, path, what);
                self.report(change.was(text(old, self.old)).became(text(new, self.new)));
            }
        }
    }

    /// Reports a value that can no longer occur. It breaks nothing if `reader_is_open`: the enum accepts unknown
    /// values.
    pub(super) fn report_variant_removed(&mut self, path: &str, name: &str, reader_is_open: bool) {
        let breaks = if reader_is_open { Breaks::default() } else { self.role.breaks(NARROWED) };
        self.report(Change::new(Rule::VariantRemoved, breaks, path, format!("{name} is gone")).was(name));
    }

    /// Reports a value that can occur from now on.
    pub(super) fn report_variant_added(&mut self, path: &str, name: &str, reader_is_open: bool) {
        self.report(self.variant_added(path, name, reader_is_open));
    }

    fn variant_added(&self, path: &str, name: &str, reader_is_open: bool) -> Change {
        let breaks = if reader_is_open { Breaks::default() } else { self.role.breaks(WIDENED) };
        Change::new(Rule::VariantAdded, breaks, path, format!("{name} is new")).became(name)
    }

    /// Reports that the enum no longer accepts unlisted values.
    pub(super) fn report_no_longer_open(&mut self, path: &str) {
        let what = "unknown values are no longer accepted";
        let change = Change::new(Rule::VariantRemoved, Effect::Warns, path, what);
        self.report(change.was("open enum").became("closed enum"));
    }
}

/// Whether a field of `flat` is missing from `outer`, but appears inside a field that only `outer` has. `definitions`
/// are those of `outer`.
fn nests_fields_of(outer: &Object, flat: &Object, definitions: &Definitions) -> bool {
    let has_moved = |name: &String| flat.properties.contains_key(name) && !outer.properties.contains_key(name);
    let mut own_fields = outer.properties.iter().filter(|(name, _)| !flat.properties.contains_key(*name));
    own_fields.any(|(_, schema)| {
        let inner = Shape::new(schema, definitions);
        inner.objects.iter().flat_map(|object| object.properties.keys()).any(has_moved)
    })
}

/// All ways to read a shape as an enum with tagged variants.
fn taggings(shape: &Shape, definitions: &Definitions) -> Vec<Tagging> {
    // A tagged variant is a listed string or an object.
    let has_scalars = shape.boolean || !shape.numbers.is_empty() || !shape.texts.is_empty();
    if shape.any || has_scalars || !shape.arrays.is_empty() {
        return Vec::new();
    }
    let mut taggings: Vec<Tagging> = external(shape).into_iter().collect();
    if shape.values.is_empty() && !shape.objects.is_empty() {
        // All variants are objects. Each of them has the tag, so the fields of the first are the only candidates.
        let tags = shape.objects[0].properties.keys();
        taggings.extend(tags.filter_map(|tag| internal(shape, tag, definitions)));
    }
    taggings
}

/// Reads a shape as an externally tagged enum, if each variant is `"Name"` or `{"Name": content}` with a unique name.
fn external(shape: &Shape) -> Option<Tagging> {
    let mut variants = BTreeMap::new();
    let mut since = BTreeMap::new();
    for (json, value) in &shape.values {
        let name = value.as_str()?;
        variants.insert(name.to_owned(), Variant::Unit);
        since.extend(shape.since.get(json).map(|version| (name.to_owned(), *version)));
    }
    for object in &shape.objects {
        if object.properties.len() != 1 {
            return None;
        }
        let (name, content) = object.properties.first_key_value()?;
        // The key must be the only one: neither a flattened enum nor a map may bring further keys.
        let is_wrapper =
            object.required.contains(name) && object.flattened.is_empty() && !matches!(object.more, More::Map { .. });
        if !is_wrapper || variants.contains_key(name) {
            return None;
        }
        variants.insert(name.clone(), Variant::Content(Box::new(content.clone())));
        since.extend(object.since.map(|version| (name.clone(), version)));
    }
    if variants.is_empty() {
        return None;
    }
    Some(Tagging { style: Style::External, variants, since })
}

/// Reads a shape as an internally tagged enum, if each variant requires a fixed, unique string in the field `tag`.
fn internal(shape: &Shape, tag: &str, definitions: &Definitions) -> Option<Tagging> {
    let mut variants = BTreeMap::new();
    let mut since = BTreeMap::new();
    for object in &shape.objects {
        if !object.required.contains(tag) {
            return None;
        }
        let tag_shape = Shape::new(object.properties.get(tag)?, definitions);
        if tag_shape.alternatives() != 1 || tag_shape.null {
            return None;
        }
        let name = tag_shape.values.values().next()?.as_str()?;
        if variants.contains_key(name) {
            return None;
        }
        let mut fields = object.clone();
        fields.properties.remove(tag);
        fields.required.remove(tag);
        variants.insert(name.to_owned(), Variant::Fields(fields));
        since.extend(object.since.map(|version| (name.to_owned(), version)));
    }
    Some(Tagging { style: Style::Internal { tag: tag.to_owned() }, variants, since })
}
