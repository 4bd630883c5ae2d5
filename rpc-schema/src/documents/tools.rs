//! Methods as tools of the Model Context Protocol. Their schemas keep to what clients and model APIs commonly accept.

use serde_json::{Map, Value, json};

use super::keys::{in_words, takes_key};
use super::keywords::{bound_integer, drop_nonstandard};
use crate::catalogue::tools::MarkedTool;
use crate::references::{JsonDefinitions, reachable, references, subschemas_mut, target};
use crate::{Catalogue, Idempotency, Message, MethodDescriptor};

/// How many references one schema inlines. Types that each use the next one twice would make it grow exponentially.
const INLINED_MAX: usize = 500;

/// The keywords that allow and forbid nothing.
const ANNOTATIONS: [&str; 7] = ["default", "deprecated", "description", "examples", "readOnly", "title", "writeOnly"];

/// A tool as a server needs it.
#[derive(Debug)]
#[non_exhaustive]
pub struct Tool {
    pub name: String,
    pub method: &'static MethodDescriptor,
    /// The doc comment of its service.
    pub service_docs: String,
    /// Whether the method's message is the argument [`Tool::VALUE`].
    pub wraps_arguments: bool,
    /// Whether the method's reply is the field `result`.
    pub wraps_reply: bool,
    /// Whether the tool has the argument [`Tool::KEY`], and the method does not.
    pub takes_key: bool,
    /// Its entry in `tools/list`.
    pub definition: Value,
}

impl Tool {
    pub const VALUE: &str = "value";
    pub const KEY: &str = "idempotency_key";
}

impl Catalogue {
    /// The methods with `#[rpc(tool)]` as the Model Context Protocol lists them; `None` if there are none.
    pub fn tool_list(&self) -> Option<Value> {
        let tools: Vec<_> = self.tools().into_iter().map(|tool| tool.definition).collect();
        if tools.is_empty() { None } else { Some(json!({ "tools": tools })) }
    }

    #[doc(hidden)]
    pub fn tools(&self) -> Vec<Tool> {
        self.offered_tools.iter().map(|marked| self.tool(marked)).collect()
    }

    /// The catalogue of a server, which has opt-in tools only on request.
    #[doc(hidden)]
    #[must_use]
    pub fn with_opt_in_tools(mut self, are_offered: bool) -> Self {
        self.offered_tools.retain(|tool| are_offered || !tool.is_opt_in);
        self
    }

    /// The name of `method` as a tool, if it is one.
    pub(super) fn tool_name(&self, method: &MethodDescriptor) -> Option<&str> {
        self.offered_tools.iter().find(|tool| tool.method.name == method.name).map(|tool| tool.name.as_str())
    }

    /// The name and the version of the server, if it has tools.
    #[doc(hidden)]
    pub fn tool_server(&self) -> Option<Value> {
        if self.offered_tools.is_empty() {
            return None;
        }
        let info = self.info_object(None);
        Some(json!({ "name": info["title"], "version": info["version"] }))
    }

    /// Describes a method as a tool, with the schemas of its input and output.
    fn tool(&self, MarkedTool { name, service, method, .. }: &MarkedTool) -> Tool {
        let messages = self.messages(method);
        let (mut input, wraps_arguments) = self.object_schema(&messages.arguments, Tool::VALUE);
        let (output, wraps_reply) = self.object_schema(&messages.reply, "result");
        // A command gets an argument for its idempotency key, unless it has an argument of that name already.
        let takes_key = takes_key(service, method) && input["properties"].get(Tool::KEY).is_none();
        if takes_key {
            let description = format!(
                "Makes retries safe: for {}, calls with the same key run only once. Choose a new random key for each \
                 new action.",
                in_words(service.keep_keys)
            );
            input["properties"][Tool::KEY] =
                json!({ "type": "string", "minLength": 1, "maxLength": 255, "description": description });
        }
        let deprecated = method.deprecated.map(|reason| format!("\n\nDeprecated: {reason}")).unwrap_or_default();
        let definition = json!({
            "name": name,
            "description": format!("{}{deprecated}", method.description()),
            "inputSchema": input,
            "outputSchema": output,
            "annotations": {
                "readOnlyHint": method.is_read_only(),
                "idempotentHint": method.idempotency != Idempotency::None,
            },
        });
        Tool {
            name: name.clone(),
            method,
            service_docs: service.description(),
            wraps_arguments,
            wraps_reply,
            takes_key,
            definition,
        }
    }

    /// The self-contained schema of a message as an object, which tools require, and whether the message was wrapped
    /// for that. A message that is not a plain object, such as a number, is wrapped as the only field `field`.
    fn object_schema(&self, message: &Message, field: &str) -> (Value, bool) {
        let mut inliner = Inliner { types: self.types(), left: INLINED_MAX };
        let mut schema = inliner.adapt(self.json_schema(&message.document).unwrap_or(&message.schema).clone());
        let is_wrapped = !is_plain_object(&schema);
        if is_wrapped {
            schema = json!({ "type": "object", "properties": { field: schema }, "required": [field] });
        } else if schema.get("properties").is_none() {
            schema["properties"] = json!({});
        }
        // What was not inlined needs a definition, which may refer to further types.
        while let Some(name) = first_undefined(&schema) {
            let definition = inliner.adapt(self.types().get(&name).cloned().unwrap_or(Value::Bool(true)));
            schema["$defs"][name] = definition;
        }
        (schema, is_wrapped)
    }
}

/// The name of a type that `schema` refers to, but lacks in its `$defs`.
fn first_undefined(schema: &Value) -> Option<String> {
    references(schema).into_iter().find(|name| schema["$defs"].get(name).is_none()).map(str::to_owned)
}

/// Whether a schema describes an object by named fields alone.
fn is_plain_object(schema: &Value) -> bool {
    // These keywords bring further fields, unless they are `false`, as in `additionalProperties: false`.
    let others =
        ["$ref", "additionalProperties", "allOf", "anyOf", "oneOf", "patternProperties", "unevaluatedProperties"];
    schema["type"] == "object" && others.iter().all(|keyword| schema.get(keyword).is_none_or(|value| value == false))
}

/// Replaces references with the schemas that they lead to.
struct Inliner<'a> {
    types: &'a JsonDefinitions,
    /// How many more references may be inlined.
    left: usize,
}

impl Inliner<'_> {
    /// Rewrites `schema` for model APIs: inlines references where it can, drops extensions and uncommon formats, and
    /// turns a list of types into `anyOf`.
    fn adapt(&mut self, mut schema: Value) -> Value {
        for part in subschemas_mut(&mut schema) {
            *part = self.adapt(part.take());
        }
        let definition = target(&schema).and_then(|name| self.inline(name));
        let mut keywords = match schema {
            Value::Object(keywords) => keywords,
            Value::Bool(true) => Map::new(),
            other => return other,
        };
        add_32_bit_bounds(&mut keywords);
        drop_nonstandard(&mut keywords);
        let has_own_rules = keywords.keys().any(|keyword| keyword != "$ref" && !is_annotation(keyword));
        match definition {
            // The definition takes the place of the reference, and keeps the annotations that stood beside that.
            Some(Value::Object(mut definition)) if !has_own_rules => {
                definition.extend(keywords.into_iter().filter(|(keyword, _)| keyword != "$ref"));
                return Value::Object(definition);
            }
            // Merging could overwrite a rule, so the definition becomes a further part of `allOf`.
            Some(definition) => {
                keywords.shift_remove("$ref");
                let all_of = keywords.entry("allOf").or_insert_with(|| json!([]));
                let mut parts = all_of.as_array().cloned().unwrap_or_default();
                parts.push(definition);
                *all_of = Value::Array(parts);
            }
            None => {}
        }
        with_single_types(keywords)
    }

    /// The adapted schema of the type `name`. `None` if the reference must stay, because the type is unknown or
    /// recursive, or [`INLINED_MAX`] is reached.
    fn inline(&mut self, name: &str) -> Option<Value> {
        let definition = self.types.get(name)?;
        let is_recursive = reachable([definition], self.types).contains(name);
        if is_recursive || self.left == 0 {
            return None;
        }
        self.left -= 1;
        Some(self.adapt(definition.clone()))
    }
}

/// Keeps the range of an integer of 32 bits, whose format is dropped. Narrower integers have their bounds already.
/// Wider bounds would only fill the context of a model.
fn add_32_bit_bounds(keywords: &mut Map<String, Value>) {
    if keywords.get("format").is_some_and(|format| format == "int32" || format == "uint32") {
        bound_integer(keywords);
    }
}

fn is_annotation(keyword: &str) -> bool {
    ANNOTATIONS.contains(&keyword)
}

/// Turns a list of types, such as `["string", "null"]`, into an `anyOf` with one type in each alternative. Rules such
/// as `minLength` move into the alternatives other than `null`, and annotations stay outside.
fn with_single_types(keywords: Map<String, Value>) -> Value {
    let Some(Value::Array(types)) = keywords.get("type").cloned() else { return Value::Object(keywords) };
    let (mut annotations, rules): (Map<_, _>, Map<_, _>) =
        keywords.into_iter().partition(|(keyword, _)| is_annotation(keyword));
    let alternative = |name: Value| {
        let mut rules = if name == "null" { Map::new() } else { rules.clone() };
        rules.insert("type".to_owned(), name);
        Value::Object(rules)
    };
    annotations.insert("anyOf".to_owned(), types.into_iter().map(alternative).collect());
    Value::Object(annotations)
}
