//! Positional arguments, which JSON-RPC allows, turned into named ones.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use traitwire_schema::{MethodDescriptor, argument_fields};

use crate::error::{RpcError, RpcResult};
use crate::memory::without_spare_room;
use crate::sync::Mutex;

/// The names of the fields of methods' arguments. They are cached, because it costs far more than a call to derive them
/// from a schema.
#[derive(Default)]
pub(super) struct PositionalArguments {
    fields: Mutex<HashMap<&'static str, Option<FieldNames>>>,
}

type FieldNames = Arc<[String]>;

impl PositionalArguments {
    /// The fields of a method's arguments in their order; `None` if the message is not an object.
    pub(super) fn fields(&self, method: &'static MethodDescriptor) -> Option<FieldNames> {
        self.fields.lock().entry(method.name).or_insert_with(|| argument_fields(method).map(Arc::from)).clone()
    }

    /// Turns an array of arguments into an object: `[1, 2]` becomes `{"a":1,"b":2}` for the fields `a` and `b`. For a
    /// message that is not an object, the only argument is the message.
    pub(super) fn to_named(&self, method: &'static MethodDescriptor, arguments: &Bytes) -> RpcResult<Bytes> {
        let malformed = |error| RpcError::invalid_argument(format!("malformed JSON: {error}"));
        let fields = self.fields(method);
        let expected = fields.as_ref().map_or(1, |names| names.len());
        // The values are counted first, which takes no memory. Fewer are allowed, since fields may have defaults.
        let count = serde_json::from_slice::<Vec<IgnoredAny>>(arguments).map_err(malformed)?.len();
        if count > expected {
            return Err(wrong_count(method, expected, count));
        }
        let values: Vec<&RawValue> = serde_json::from_slice(arguments).map_err(malformed)?;
        let Some(names) = fields else {
            let value = values.first().ok_or_else(|| wrong_count(method, 1, 0))?;
            return Ok(Bytes::copy_from_slice(value.get().as_bytes()));
        };
        let mut object = String::from("{");
        for (name, value) in names.iter().zip(values) {
            let comma = if object.len() > 1 { "," } else { "" };
            object.push_str(&format!("{comma}{}:{value}", serde_json::Value::from(name.as_str())));
        }
        object.push('}');
        Ok(without_spare_room(object.into_bytes()).into())
    }
}

fn wrong_count(method: &MethodDescriptor, expected: usize, given: usize) -> RpcError {
    let name = method.name;
    let arguments = if expected == 1 { "argument" } else { "arguments" };
    RpcError::invalid_argument(format!("`{name}` takes {expected} positional {arguments}, not {given}"))
}
