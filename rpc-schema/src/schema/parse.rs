//! From JSON to the typed model.

use std::collections::BTreeMap;

use serde_json::{Map, Number, Value};

use super::{
    Alternatives, ArrayValidation, Count, DEFINITIONS, Definitions, LENGTH_UNIT, NumberValidation, ObjectValidation,
    Protobuf, ROOT, Schema, StringValidation, Type,
};
use crate::key_kind;

/// How deep schemas may be nested. Text that is parsed as JSON cannot be deeper than that.
const DEPTH_MAX: usize = 128;

impl Schema {
    pub(crate) fn parse(schema: &Value) -> Self {
        Self::parse_within(schema, DEPTH_MAX)
    }

    /// The definitions of a document that holds all that it refers to, itself among them as [`ROOT`].
    pub(crate) fn parse_document(document: &Value) -> Definitions {
        let definitions = Keywords { keywords: document.as_object(), depth: DEPTH_MAX }.named_schemas("$defs");
        definitions.into_iter().chain([(ROOT.to_owned(), Self::parse(document))]).collect()
    }

    /// Parses `depth` levels of schemas. What is deeper, or not a schema, is kept as an unsupported keyword.
    fn parse_within(schema: &Value, depth: usize) -> Self {
        let is_schema = schema.is_boolean() || (schema.is_object() && depth > 0);
        if !is_schema {
            let unsupported = BTreeMap::from([("schema".to_owned(), schema.clone())]);
            return Self { unsupported, ..Self::default() };
        }
        let keywords = Keywords { keywords: schema.as_object(), depth: depth.saturating_sub(1) };
        let reference = keywords.text("$ref").and_then(|text| {
            let name = if text == ROOT { ROOT } else { text.strip_prefix(DEFINITIONS)? };
            Some(name.to_owned())
        });
        let not = keywords.schema("not");
        let allows_nothing = not.as_ref().is_some_and(|not| not.is_anything());
        // A reference into the document and `not: {}` are fully understood, unlike other uses of these keywords.
        let mut unsupported = keywords.unsupported();
        unsupported.retain(|keyword, _| match keyword.as_str() {
            "$ref" => reference.is_none(),
            "not" => !allows_nothing,
            _ => true,
        });
        Self {
            description: keywords.text("description").unwrap_or_default(),
            is_deprecated: keywords.flag("deprecated"),
            default: keywords.get("default").cloned(),
            examples: keywords.list("examples").to_vec(),
            aliases: keywords.texts("x-aliases"),
            is_open_enum: keywords.flag("x-open-enum"),
            since: keywords.get("x-since").and_then(|version| u32::try_from(version.as_u64()?).ok()),
            key_kind: keywords.text(key_kind::KEYWORD),
            protobuf: Protobuf {
                number: keywords.get("x-field").cloned(),
                scalar: keywords.text("x-field-type"),
                denies_unknown: keywords.text("x-unknown-fields").is_some_and(|policy| policy == "deny"),
            },
            is_false: schema == &Value::Bool(false) || allows_nothing,
            reference,
            all_of: keywords.schemas("allOf"),
            alternatives: keywords.alternatives(),
            not: if allows_nothing { None } else { not },
            types: keywords.types(),
            values: keywords.get("const").into_iter().chain(keywords.list("enum")).cloned().collect(),
            format: keywords.text("format"),
            number: keywords.number_validation(),
            string: keywords.string_validation(),
            array: keywords.array_validation(),
            object: keywords.object_validation(),
            unsupported,
        }
    }
}

/// Typed access to the keywords of a schema. A keyword whose value has the wrong type says nothing.
struct Keywords<'a> {
    keywords: Option<&'a Map<String, Value>>,
    /// How deep the schemas inside may be.
    depth: usize,
}

impl<'a> Keywords<'a> {
    fn get(&self, keyword: &str) -> Option<&'a Value> {
        self.keywords?.get(keyword)
    }

    fn flag(&self, keyword: &str) -> bool {
        self.get(keyword) == Some(&Value::Bool(true))
    }

    fn text(&self, keyword: &str) -> Option<String> {
        self.get(keyword)?.as_str().map(str::to_owned)
    }

    fn list(&self, keyword: &str) -> &'a [Value] {
        self.get(keyword).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }

    fn texts(&self, keyword: &str) -> Vec<String> {
        self.list(keyword).iter().filter_map(Value::as_str).map(str::to_owned).collect()
    }

    fn types(&self) -> Vec<Type> {
        // The keyword has one name or a list of names.
        let names = self.get("type").filter(|name| name.is_string()).into_iter().chain(self.list("type"));
        names.filter_map(|name| Type::ALL.into_iter().find(|known| name == known.as_str())).collect()
    }

    fn number(&self, keyword: &str) -> Option<Number> {
        self.get(keyword)?.as_number().cloned()
    }

    fn count(&self, min: &str, max: &str) -> Count {
        // Some programs write `3.0`.
        let bound = |keyword| {
            let value = self.get(keyword)?;
            value.as_u64().or_else(|| value.as_f64().filter(|bound| *bound >= 0.0).map(|bound| bound as u64))
        };
        Count { min: bound(min).unwrap_or(0), max: bound(max) }
    }

    fn schema(&self, keyword: &str) -> Option<Box<Schema>> {
        self.get(keyword).map(|schema| Box::new(Schema::parse_within(schema, self.depth)))
    }

    fn schemas(&self, keyword: &str) -> Vec<Schema> {
        self.list(keyword).iter().map(|schema| Schema::parse_within(schema, self.depth)).collect()
    }

    fn named_schemas(&self, keyword: &str) -> Vec<(String, Schema)> {
        let schemas = self.get(keyword).and_then(Value::as_object).into_iter().flatten();
        schemas.map(|(name, schema)| (name.clone(), Schema::parse_within(schema, self.depth))).collect()
    }

    fn alternatives(&self) -> Vec<Alternatives> {
        let alternatives = [("oneOf", true), ("anyOf", false)]
            .map(|(keyword, is_exclusive)| Alternatives { schemas: self.schemas(keyword), is_exclusive });
        alternatives.into_iter().filter(|alternatives| !alternatives.schemas.is_empty()).collect()
    }

    /// The keywords of this schema that decide what is valid, but that not all code which uses a `Schema` interprets.
    /// `$ref` and `not` are always included; the caller removes them where it understands their values.
    #[rustfmt::skip]
    fn unsupported(&self) -> BTreeMap<String, Value> {
        let keywords = self.keywords.into_iter().flatten().filter(|(keyword, _)| matches!(
            keyword.as_str(),
            "$dynamicRef" | "$recursiveRef" | "$ref" | "additionalItems" | "contains" | "contentSchema" | "dependencies"
                | "dependentRequired" | "dependentSchemas" | "else" | "if" | "maxContains" | "minContains" | "not"
                | "nullable" | "propertyNames" | "then" | "unevaluatedItems"
        ));
        keywords.map(|(keyword, value)| (keyword.clone(), value.clone())).collect()
    }

    fn number_validation(&self) -> NumberValidation {
        NumberValidation {
            minimum: self.number("minimum"),
            maximum: self.number("maximum"),
            exclusive_minimum: self.number("exclusiveMinimum"),
            exclusive_maximum: self.number("exclusiveMaximum"),
            multiple_of: self.number("multipleOf"),
        }
    }

    fn string_validation(&self) -> StringValidation {
        StringValidation {
            length: self.count("minLength", "maxLength"),
            counts_bytes: self.get(LENGTH_UNIT).is_some_and(|unit| unit == "bytes"),
            pattern: self.text("pattern"),
            content_encoding: self.text("contentEncoding"),
            content_media_type: self.text("contentMediaType"),
        }
    }

    fn array_validation(&self) -> ArrayValidation {
        ArrayValidation {
            prefix_items: self.schemas("prefixItems"),
            items: self.schema("items"),
            count: self.count("minItems", "maxItems"),
            has_unique_items: self.flag("uniqueItems"),
        }
    }

    fn object_validation(&self) -> ObjectValidation {
        ObjectValidation {
            properties: self.named_schemas("properties"),
            required: self.texts("required"),
            pattern_properties: self.named_schemas("patternProperties"),
            additional_properties: self.schema("additionalProperties"),
            unevaluated_properties: self.schema("unevaluatedProperties"),
            count: self.count("minProperties", "maxProperties"),
        }
    }
}
