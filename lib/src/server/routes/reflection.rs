//! gRPC's reflection service, in its two versions, which differ only in their packages.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::StreamExt;
use prost::Message as _;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire_schema::grpc::Package;

use crate::base64_bytes::Base64;
use crate::error::RpcResult;
use crate::grpc::descriptors;
use crate::log::Excerpt;
use crate::stream::RpcStream;

/// The numbers of two codes in gRPC.
const INVALID_ARGUMENT: i32 = 3;
const NOT_FOUND: i32 = 5;

/// Describes the services of the server.
#[crate::service(crate = "crate", prefix = "reflection", grpc = "grpc.reflection.v1.ServerReflection")]
pub(super) trait Reflection: Send + Sync {
    /// Answers each request in turn.
    async fn server_reflection_info(
        &self,
        requests: RpcStream<ServerReflectionRequest>,
    ) -> RpcResult<RpcStream<ServerReflectionResponse>>;
}

/// Describes the services of the server.
#[crate::service(crate = "crate", prefix = "reflection_alpha", grpc = "grpc.reflection.v1alpha.ServerReflection")]
pub(super) trait ReflectionAlpha: Send + Sync {
    /// Answers each request in turn.
    async fn server_reflection_info(
        &self,
        requests: RpcStream<ServerReflectionRequest>,
    ) -> RpcResult<RpcStream<ServerReflectionResponse>>;
}

/// It has one of the optional fields.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct ServerReflectionRequest {
    #[schemars(extend("x-field" = 1))]
    host: String,
    #[schemars(extend("x-field" = 3))]
    file_by_filename: Option<String>,
    #[schemars(extend("x-field" = 4))]
    file_containing_symbol: Option<String>,
    #[schemars(extend("x-field" = 5))]
    file_containing_extension: Option<ExtensionRequest>,
    #[schemars(extend("x-field" = 6))]
    all_extension_numbers_of_type: Option<String>,
    #[schemars(extend("x-field" = 7))]
    list_services: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct ExtensionRequest {
    #[schemars(extend("x-field" = 1))]
    containing_type: String,
    #[schemars(extend("x-field" = 2))]
    extension_number: i32,
}

/// It has one of the fields from 4 on.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct ServerReflectionResponse {
    #[schemars(extend("x-field" = 1))]
    valid_host: String,
    #[schemars(extend("x-field" = 2))]
    original_request: Option<ServerReflectionRequest>,
    #[schemars(extend("x-field" = 4))]
    file_descriptor_response: Option<FileDescriptorResponse>,
    #[schemars(extend("x-field" = 5))]
    all_extension_numbers_response: Option<ExtensionNumberResponse>,
    #[schemars(extend("x-field" = 6))]
    list_services_response: Option<ListServiceResponse>,
    #[schemars(extend("x-field" = 7))]
    error_response: Option<ErrorResponse>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct FileDescriptorResponse {
    #[schemars(extend("x-field" = 1))]
    file_descriptor_proto: Vec<Base64>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct ExtensionNumberResponse {
    #[schemars(extend("x-field" = 1))]
    base_type_name: String,
    #[schemars(extend("x-field" = 2))]
    extension_number: Vec<i32>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct ListServiceResponse {
    #[schemars(extend("x-field" = 1))]
    service: Vec<ServiceResponse>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct ServiceResponse {
    #[schemars(extend("x-field" = 1))]
    name: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct ErrorResponse {
    #[schemars(extend("x-field" = 1))]
    error_code: i32,
    #[schemars(extend("x-field" = 2))]
    error_message: String,
}

/// The descriptors of a server.
pub(super) struct Files {
    /// For each file, its encoding and then those of the files that it imports.
    encoded: Vec<Vec<Base64>>,
    /// The places of the files by their paths, and by the full names of what they declare.
    by_path: HashMap<String, usize>,
    by_symbol: HashMap<String, usize>,
    services: Vec<String>,
}

impl Files {
    pub(super) fn new<'a>(packages: impl Iterator<Item = &'a Package>) -> Self {
        let mut files =
            Self { encoded: Vec::new(), by_path: HashMap::new(), by_symbol: HashMap::new(), services: Vec::new() };
        // Google's standard files come first, because the others may import them.
        files.add(&descriptors::struct_file());
        files.add(&descriptors::error_info_file());
        for package in packages {
            files.add(&descriptors::file(package));
        }
        files
    }

    /// Adds a file, and indexes it by its path and by the names that it declares. The files that it imports must have
    /// been added before.
    fn add(&mut self, file: &FileDescriptorProto) {
        let place = self.encoded.len();
        // The first entry of a file is its own encoding.
        let imports = file.dependency.iter().map(|path| self.encoded[self.by_path[path]][0].clone());
        self.encoded.push([file.encode_to_vec().into()].into_iter().chain(imports).collect());
        self.by_path.insert(file.name().to_owned(), place);
        let full = |name: &str| format!("{}.{name}", file.package());
        let services = file.service.iter().flat_map(|service| {
            let methods = service.method.iter().map(|method| method.name());
            scoped(service.name(), methods)
        });
        let symbols = services.chain(type_symbols(&file.message_type, &file.enum_type));
        self.by_symbol.extend(symbols.map(|name| (full(&name), place)));
        self.services.extend(file.service.iter().map(|service| full(service.name())));
    }

    /// The full names of the services.
    pub(super) fn services(&self) -> Vec<String> {
        self.services.clone()
    }

    fn answer(&self, request: ServerReflectionRequest) -> ServerReflectionResponse {
        let mut response = ServerReflectionResponse { valid_host: request.host.clone(), ..Default::default() };
        if let Err(error) = self.fill(&request, &mut response) {
            response.error_response = Some(error);
        }
        ServerReflectionResponse { original_request: Some(request), ..response }
    }

    /// Sets the field of `response` that answers `request`.
    fn fill(
        &self,
        request: &ServerReflectionRequest,
        response: &mut ServerReflectionResponse,
    ) -> Result<(), ErrorResponse> {
        let error = |error_code, error_message| ErrorResponse { error_code, error_message };
        let find = |places: &HashMap<String, usize>, name: &str| {
            let place = places.get(name).ok_or_else(|| error(NOT_FOUND, format!("there is no `{}`", Excerpt(name))))?;
            Ok(FileDescriptorResponse { file_descriptor_proto: self.encoded[*place].clone() })
        };
        if let Some(path) = &request.file_by_filename {
            response.file_descriptor_response = Some(find(&self.by_path, path)?);
        } else if let Some(symbol) = &request.file_containing_symbol {
            response.file_descriptor_response = Some(find(&self.by_symbol, symbol)?);
        } else if let Some(name) = &request.all_extension_numbers_of_type {
            // This only checks that the type exists. No type has extensions.
            find(&self.by_symbol, name)?;
            let none = ExtensionNumberResponse { base_type_name: name.clone(), extension_number: Vec::new() };
            response.all_extension_numbers_response = Some(none);
        } else if request.file_containing_extension.is_some() {
            return Err(error(NOT_FOUND, "the messages of this server have no extensions".to_owned()));
        } else if request.list_services.is_some() {
            let service = self.services().into_iter().map(|name| ServiceResponse { name }).collect();
            response.list_services_response = Some(ListServiceResponse { service });
        } else {
            return Err(error(INVALID_ARGUMENT, "the request asks for nothing".to_owned()));
        }
        Ok(())
    }

    fn answer_all(
        self: Arc<Self>,
        requests: RpcStream<ServerReflectionRequest>,
    ) -> RpcStream<ServerReflectionResponse> {
        requests.map(move |request| Ok(self.answer(request?))).boxed()
    }
}

/// The names of these types and of everything in them.
fn type_symbols(messages: &[DescriptorProto], enums: &[EnumDescriptorProto]) -> Vec<String> {
    let mut symbols = Vec::new();
    for message in messages {
        let nested = type_symbols(&message.nested_type, &message.enum_type);
        let fields = message.field.iter().map(|field| field.name());
        let oneofs = message.oneof_decl.iter().map(|oneof| oneof.name());
        let members = fields.chain(oneofs).chain(nested.iter().map(String::as_str));
        symbols.extend(scoped(message.name(), members));
    }
    for enumeration in enums {
        // Protobuf puts the values beside their enum, and some tools look for them inside it.
        let values = enumeration.value.iter().map(|value| value.name());
        symbols.extend(scoped(enumeration.name(), values.clone()).chain(values.map(str::to_owned)));
    }
    symbols
}

/// The names of `members` below `name`, and then that name itself: `Kv.Get`, `Kv.Put`, `Kv`.
fn scoped<'a>(name: &str, members: impl Iterator<Item = &'a str>) -> impl Iterator<Item = String> {
    members.map(move |member| format!("{name}.{member}")).chain([name.to_owned()])
}

/// Answers both versions.
#[derive(Clone)]
pub(super) struct Reflector(pub(super) Arc<Files>);

#[crate::async_trait]
impl Reflection for Reflector {
    async fn server_reflection_info(
        &self,
        requests: RpcStream<ServerReflectionRequest>,
    ) -> RpcResult<RpcStream<ServerReflectionResponse>> {
        Ok(Arc::clone(&self.0).answer_all(requests))
    }
}

#[crate::async_trait]
impl ReflectionAlpha for Reflector {
    async fn server_reflection_info(
        &self,
        requests: RpcStream<ServerReflectionRequest>,
    ) -> RpcResult<RpcStream<ServerReflectionResponse>> {
        Ok(Arc::clone(&self.0).answer_all(requests))
    }
}
