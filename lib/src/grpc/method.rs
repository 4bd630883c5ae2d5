//! A method as servers and clients of gRPC need it.

use std::sync::{Arc, OnceLock};

use memchr::memmem;
use traitwire_schema::grpc::{Method, Package, Table};
use traitwire_schema::{MethodDescriptor, SchemaError, ServiceDescriptor};

use super::codec::{Codec, Mistake, Role};
use super::nulls::Nulls;

/// A method with the codecs for its messages.
#[derive(Debug)]
pub(crate) struct GrpcMethod {
    pub(crate) mapped: Method,
    service: Arc<Service>,
    /// One for each [`Message`]. They are built when that first has a null.
    nulls: [OnceLock<Nulls>; 3],
}

/// One of the messages of a method.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Message {
    Request,
    Reply,
    /// Of its own error type.
    Error,
}

#[derive(Debug)]
struct Service {
    table: Table,
    codec: Codec,
    /// Built on first use, since few callers send Protobuf's JSON.
    proto_json: OnceLock<Codec>,
}

/// The Protobuf packages of those services that have the option `grpc`. Logs a warning for each service whose field
/// numbers depend on the order of its source code.
///
/// # Errors
/// If a service has invalid field numbers, or if the file that records them (its option `numbers`) lacks a field.
pub(crate) fn packages(services: &[&'static ServiceDescriptor]) -> Result<Vec<Package>, SchemaError> {
    let packages = Package::all_in_use(services)?;
    // A table describes one service. Its `unrecorded` fields have no number in the source or in a file.
    for table in packages.iter().flat_map(|package| &package.tables).filter(|table| !table.unrecorded.is_empty()) {
        let name = table.service.name;
        tracing::warn!(
            "the gRPC fields of `{name}` are numbered in the order of the source, so that an edit can break its \
             callers: add `numbers = \"numbers.json\"`, and run `schema bless`"
        );
    }
    Ok(packages)
}

impl GrpcMethod {
    /// All methods of the packages.
    pub(crate) fn all(packages: &[Package]) -> impl Iterator<Item = Arc<Self>> {
        packages.iter().flat_map(|package| &package.tables).flat_map(|table| {
            let codec = Codec::new(table.types.clone());
            let service = Arc::new(Service { table: table.clone(), codec, proto_json: OnceLock::new() });
            table.methods.iter().map(move |method| {
                Arc::new(Self { mapped: method.clone(), service: Arc::clone(&service), nulls: Default::default() })
            })
        })
    }

    pub(crate) fn descriptor(&self) -> &'static MethodDescriptor {
        self.mapped.descriptor
    }

    pub(crate) fn table(&self) -> &Table {
        &self.service.table
    }

    /// Its path, such as `/shop.v1.Shop/Order`, and then those of its aliases.
    pub(crate) fn paths(&self) -> impl Iterator<Item = String> {
        self.mapped.names.iter().map(|name| format!("/{}/{name}", self.table().path()))
    }

    /// The codec between binary messages and the JSON of the service's Rust types.
    pub(crate) fn codec(&self) -> &Codec {
        &self.service.codec
    }

    /// Appends the binary form of a message, which is given as the JSON of its Rust type.
    ///
    /// # Errors
    /// If the JSON does not fit, or would arrive as another value. Then `out` has a part of it.
    pub(crate) fn write(&self, message: Message, json: &[u8], out: &mut Vec<u8>) -> Result<(), Mistake> {
        let descriptor = self.descriptor();
        let (message_type, schema, decoder, role) = match message {
            Message::Request => {
                (self.mapped.request, descriptor.arguments, descriptor.arguments_decoder, Role::Request)
            }
            Message::Reply => (self.mapped.response, descriptor.reply, descriptor.reply_decoder, Role::Reply),
            Message::Error => match self.mapped.error.zip(descriptor.error) {
                Some((message_type, error)) => (message_type, error.schema, error.decoder, Role::Reply),
                None => return Err(Mistake::invalid("the method has no error type")),
            },
        };
        let begin = out.len();
        self.codec().to_binary(message_type, json, role, out)?;
        if memmem::find(json, b"null").is_none() {
            return Ok(());
        }
        let nulls = self.nulls[message as usize].get_or_init(|| Nulls::new(schema, decoder));
        let Some(field) = nulls.first_in_doubt(json) else { return Ok(()) };
        let arriving = self.codec().to_json(message_type, &out[begin..], role, usize::MAX)?;
        if nulls.is_any_lost(json, &arriving) {
            return Err(Mistake::invalid(format_args!(
                "a null, such as that of `{field}`, would arrive as a missing field: use an enum in place of \
                 `Option<Option<T>>`"
            )));
        }
        Ok(())
    }

    /// The codec between binary messages and the JSON that Protobuf defines.
    pub(crate) fn proto_json(&self) -> &Codec {
        self.service.proto_json.get_or_init(|| Codec::new(self.table().types_in_proto_json()))
    }
}
