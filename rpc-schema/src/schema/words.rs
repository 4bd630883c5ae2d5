//! Types in a few words, such as `list of Entry | null`, for people.

use super::{ArrayValidation, ObjectValidation, ROOT, Schema, Type};

/// A piece of a type in words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Piece<'a> {
    Text(String),
    /// The name of another type, which documents turn into a link.
    Type(&'a str),
}

/// The type of a schema as one text.
pub(crate) fn type_text(schema: &Schema) -> String {
    text(&pieces(schema))
}

/// The pieces of a type as one text.
pub(crate) fn text(pieces: &[Piece<'_>]) -> String {
    let text = pieces.iter().map(|piece| match piece {
        Piece::Text(text) => text.as_str(),
        Piece::Type(name) => name,
    });
    text.collect()
}

/// The type of a schema. No two texts stand side by side.
pub(crate) fn pieces(schema: &Schema) -> Vec<Piece<'_>> {
    let mut words = Words(Vec::new());
    words.schema(schema);
    words.0
}

struct Words<'a>(Vec<Piece<'a>>);

impl<'a> Words<'a> {
    fn text(&mut self, text: &str) {
        match self.0.last_mut() {
            Some(Piece::Text(before)) => before.push_str(text),
            _ => self.0.push(Piece::Text(text.to_owned())),
        }
    }

    /// Writes several things with `between` between them.
    fn join<T>(&mut self, things: impl IntoIterator<Item = T>, between: &str, write: impl Fn(&mut Self, T)) {
        for (index, thing) in things.into_iter().enumerate() {
            if index > 0 {
                self.text(between);
            }
            write(self, thing);
        }
    }

    /// Writes the type of `schema`: its listed values, else its alternatives, else the name that it refers to or its
    /// own types.
    fn schema(&mut self, schema: &'a Schema) {
        if !schema.values.is_empty() {
            return self.join(&schema.values, " | ", |words, value| words.text(&value.to_string()));
        }
        if let [alternatives, ..] = &schema.alternatives[..] {
            return self.join(&alternatives.schemas, " | ", Self::schema);
        }
        let has_properties = !schema.object.properties.is_empty();
        // A reference to the document as a whole has no name to show.
        if let Some(name) = schema.reference.as_ref().filter(|name| *name != ROOT) {
            self.0.push(Piece::Type(name));
            if !has_properties {
                return;
            }
            self.text(" and ");
        }
        match &schema.types[..] {
            [] if has_properties => self.object(&schema.object),
            [] => self.text(if schema.is_false { "nothing" } else { "any" }),
            types => self.join(types, " | ", |words, name| match name {
                Type::Array => words.array(&schema.array),
                Type::Object => words.object(&schema.object),
                name => words.text(name.as_str()),
            }),
        }
    }

    fn array(&mut self, array: &'a ArrayValidation) {
        if !array.prefix_items.is_empty() {
            self.text("[");
            self.join(&array.prefix_items, ", ", Self::schema);
            self.text("]");
        } else if let Some(item) = &array.items {
            self.text("list of ");
            self.schema(item);
        } else {
            self.text("list");
        }
    }

    /// Writes `{ key: string, ttl?: integer }`, `map of T`, or just `object`.
    fn object(&mut self, object: &'a ObjectValidation) {
        let others = object.others();
        if object.properties.is_empty() {
            if let Some(values) = others {
                self.text("map of ");
                self.schema(values);
            } else {
                self.text("object");
            }
            return;
        }
        self.text("{ ");
        self.join(&object.properties, ", ", |words, (name, property)| {
            words.text(&format!("{name}{}: ", if object.is_required(name) { "" } else { "?" }));
            words.schema(property);
        });
        if let Some(values) = others {
            self.text(", others: ");
            self.schema(values);
        }
        self.text(" }");
    }
}

impl ObjectValidation {
    /// The schema of fields that are not named, unless it allows everything or nothing.
    pub(crate) fn others(&self) -> Option<&Schema> {
        let additional = self.additional_properties.as_deref();
        let pattern = self.pattern_properties.first().map(|(_, schema)| schema);
        pattern.or(additional).filter(|schema| !schema.is_false && !schema.is_anything())
    }
}
