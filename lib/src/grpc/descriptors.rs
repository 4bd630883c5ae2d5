//! The descriptors of packages, which reflection sends in place of `.proto` files.

use prost_types::field_descriptor_proto::{Label as ProtoLabel, Type as ProtoType};
use prost_types::method_options::IdempotencyLevel;
use prost_types::source_code_info::Location;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumValueDescriptorProto, FieldDescriptorProto, FieldOptions,
    FileDescriptorProto, FileOptions, MessageOptions, MethodDescriptorProto, MethodOptions, OneofDescriptorProto,
    ServiceDescriptorProto, SourceCodeInfo,
};
use traitwire_schema::Idempotency;
use traitwire_schema::grpc::{Element, Label, Package, Table, Type};

const STRUCT_FILE: &str = "google/protobuf/struct.proto";
const GOOGLE: &str = "google.protobuf";

/// The numbers of the fields of descriptors, of which the paths of comments consist.
const FILE_MESSAGES: i32 = 4;
const FILE_ENUMS: i32 = 5;
const FILE_SERVICES: i32 = 6;
const MEMBERS: i32 = 2;

/// The file of a package, with its comments.
pub(crate) fn file(package: &Package) -> FileDescriptorProto {
    let mut file = empty_file(&package.path(), &package.name);
    file.dependency.extend(package.has_imports().then(|| STRUCT_FILE.to_owned()));
    file.options = Some(FileOptions {
        go_package: Some(package.options.go_package.clone()),
        java_package: package.options.java_package.clone(),
        java_multiple_files: package.options.java_package.as_ref().map(|_| true),
        csharp_namespace: package.options.csharp_namespace.clone(),
        ..FileOptions::default()
    });
    let mut location = Vec::new();
    let mut document = |list: i32, place: usize, docs: &str, members: Vec<&str>| {
        let members = (0..).zip(members).map(|(member, docs)| (vec![list, place as i32, MEMBERS, member], docs));
        let all = [(vec![list, place as i32], docs)].into_iter().chain(members);
        location.extend(all.filter(|(_, docs)| !docs.trim().is_empty()).map(|(path, docs)| Location {
            path,
            span: vec![0; 3],
            leading_comments: Some(docs.trim().lines().map(|line| format!(" {line}\n")).collect()),
            ..Location::default()
        }));
    };
    for table in &package.tables {
        let methods = table.methods.iter().map(|method| method.descriptor.docs).collect();
        document(FILE_SERVICES, file.service.len(), &table.docs(), methods);
        file.service.push(service(table));
    }
    for (it, types) in package.types() {
        let fields = it.unspecified.iter().map(|_| "").chain(it.fields.iter().map(|field| &*field.docs)).collect();
        if it.is_enum() {
            document(FILE_ENUMS, file.enum_type.len(), &it.docs, fields);
            let unspecified = it.unspecified.iter().map(|name| (&**name, 0));
            let values = unspecified.chain(it.fields.iter().map(|value| (&*value.name, value.number)));
            file.enum_type.push(enumeration(&it.name, values));
        } else {
            document(FILE_MESSAGES, file.message_type.len(), &it.docs, fields);
            file.message_type.push(Scope { package: &package.name, types }.message(it));
        }
    }
    FileDescriptorProto { source_code_info: Some(SourceCodeInfo { location }), ..file }
}

/// The file that packages import for JSON of any form.
pub(crate) fn struct_file() -> FileDescriptorProto {
    let types = &Type::for_any_json(0);
    FileDescriptorProto {
        message_type: types.iter().map(|it| Scope { package: GOOGLE, types }.message(it)).collect(),
        enum_type: vec![enumeration("NullValue", [("NULL_VALUE", 0)].into_iter())],
        ..empty_file(STRUCT_FILE, GOOGLE)
    }
}

/// The one message of Google's error details that a status can have, so that tools can show it.
pub(crate) fn error_info_file() -> FileDescriptorProto {
    let scope = Scope { package: "google.rpc", types: &[] };
    let text = |name, number| scope.field(name, number, Element::String);
    let metadata = FieldDescriptorProto {
        label: Some(ProtoLabel::Repeated.into()),
        r#type: Some(ProtoType::Message.into()),
        type_name: Some(scope.full_name("ErrorInfo") + ".MetadataEntry"),
        ..text("metadata", 3)
    };
    let message = DescriptorProto {
        name: Some("ErrorInfo".to_owned()),
        field: vec![text("reason", 1), text("domain", 2), metadata],
        nested_type: vec![scope.map_entry("metadata".to_owned(), Element::String, Element::String)],
        ..DescriptorProto::default()
    };
    FileDescriptorProto { message_type: vec![message], ..empty_file("google/rpc/error_details.proto", scope.package) }
}

fn empty_file(path: &str, package: &str) -> FileDescriptorProto {
    FileDescriptorProto {
        name: Some(path.to_owned()),
        package: Some(package.to_owned()),
        syntax: Some("proto3".to_owned()),
        ..FileDescriptorProto::default()
    }
}

fn service(table: &Table) -> ServiceDescriptorProto {
    let scope = Scope { package: &table.package, types: &table.types };
    let methods = table.methods.iter().map(|method| {
        let descriptor = method.descriptor;
        let options = MethodOptions {
            deprecated: descriptor.deprecated.map(|_| true),
            idempotency_level: match descriptor.idempotency {
                Idempotency::None => None,
                Idempotency::Idempotent => Some(IdempotencyLevel::Idempotent.into()),
                Idempotency::ReadOnly => Some(IdempotencyLevel::NoSideEffects.into()),
            },
            ..MethodOptions::default()
        };
        MethodDescriptorProto {
            name: Some(method.names[0].clone()),
            input_type: Some(scope.full_name(&table.types[method.request].name)),
            output_type: Some(scope.full_name(&table.types[method.response].name)),
            options: Some(options).filter(|options| *options != MethodOptions::default()),
            client_streaming: method.takes_stream.then_some(true),
            server_streaming: descriptor.is_stream().then_some(true),
        }
    });
    ServiceDescriptorProto { name: Some(table.name.clone()), method: methods.collect(), options: None }
}

fn enumeration<'a>(name: &str, values: impl Iterator<Item = (&'a str, u32)>) -> EnumDescriptorProto {
    let value = |(name, number): (&str, u32)| EnumValueDescriptorProto {
        name: Some(name.to_owned()),
        number: Some(number.cast_signed()),
        options: None,
    };
    EnumDescriptorProto { name: Some(name.to_owned()), value: values.map(value).collect(), ..Default::default() }
}

/// Where the types are that a message refers to.
#[derive(Clone, Copy)]
struct Scope<'a> {
    package: &'a str,
    types: &'a [Type],
}

impl Scope<'_> {
    fn full_name(self, name: &str) -> String {
        if name.contains('.') { format!(".{name}") } else { format!(".{}.{name}", self.package) }
    }

    fn message(self, it: &Type) -> DescriptorProto {
        let own_name = it.name.rsplit('.').next().map(str::to_owned);
        let mut message = DescriptorProto { name: own_name, ..DescriptorProto::default() };
        let oneof = |name| OneofDescriptorProto { name: Some(name), options: None };
        message.oneof_decl.extend(it.is_oneof.then(|| oneof(it.oneof_name())));
        for field in &it.fields {
            let mut described = FieldDescriptorProto {
                json_name: Some(field.json_name()),
                options: field.is_deprecated.then(|| FieldOptions { deprecated: Some(true), ..Default::default() }),
                ..self.field(&field.name, field.number, field.element)
            };
            match (field.label, field.element) {
                _ if it.is_oneof => described.oneof_index = Some(0),
                (Label::Repeated, _) => described.set_label(ProtoLabel::Repeated),
                (Label::Map(key), _) => {
                    let entry = self.map_entry(field.json_name(), key, field.element);
                    described.set_label(ProtoLabel::Repeated);
                    described.set_type(ProtoType::Message);
                    described.type_name = Some(format!("{}.{}", self.full_name(&it.name), entry.name()));
                    message.nested_type.push(entry);
                }
                (Label::Single, _) | (Label::Optional, Element::Message(_)) => {}
                // In descriptors, such a field is the only member of a `oneof`.
                (Label::Optional, _) => {
                    described.proto3_optional = Some(true);
                    described.oneof_index = Some(message.oneof_decl.len() as i32);
                    message.oneof_decl.push(oneof(format!("_{}", field.name)));
                }
            }
            message.field.push(described);
        }
        message
    }

    fn map_entry(self, mut name: String, key: Element, value: Element) -> DescriptorProto {
        name[..1].make_ascii_uppercase();
        DescriptorProto {
            name: Some(name + "Entry"),
            field: vec![self.field("key", 1, key), self.field("value", 2, value)],
            options: Some(MessageOptions { map_entry: Some(true), ..MessageOptions::default() }),
            ..DescriptorProto::default()
        }
    }

    fn field(self, name: &str, number: u32, element: Element) -> FieldDescriptorProto {
        let type_name = element.name(self.types);
        let (kind, type_name) = match element {
            Element::Message(_) => (Some(ProtoType::Message), Some(self.full_name(type_name))),
            Element::Enum(_) | Element::Null => (Some(ProtoType::Enum), Some(self.full_name(type_name))),
            _ => (ProtoType::from_str_name(&format!("TYPE_{}", type_name.to_ascii_uppercase())), None),
        };
        FieldDescriptorProto {
            name: Some(name.to_owned()),
            json_name: Some(name.to_owned()),
            number: Some(number.cast_signed()),
            label: Some(ProtoLabel::Optional.into()),
            r#type: kind.map(Into::into),
            type_name,
            ..FieldDescriptorProto::default()
        }
    }
}
