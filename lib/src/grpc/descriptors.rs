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

/// Field numbers in `descriptor.proto`. A comment names its subject by a path of such numbers and indexes:
/// `[FILE_MESSAGES, 3, MEMBERS, 0]` is the first field of the fourth message.
const FILE_MESSAGES: i32 = 4;
const FILE_ENUMS: i32 = 5;
const FILE_SERVICES: i32 = 6;
const MEMBERS: i32 = 2;

/// The file of a package, with its comments.
pub(crate) fn file(package: &Package) -> FileDescriptorProto {
    let mut file = empty_file(&package.path(), &package.name);
    if package.has_imports() {
        file.dependency.push(STRUCT_FILE.to_owned());
    }
    file.options = Some(FileOptions {
        go_package: Some(package.options.go_package.clone()),
        java_package: package.options.java_package.clone(),
        java_multiple_files: package.options.java_package.as_ref().map(|_| true),
        csharp_namespace: package.options.csharp_namespace.clone(),
        ..FileOptions::default()
    });
    let mut comments = Comments::default();
    // A table describes one service.
    for table in &package.tables {
        let method_docs: Vec<_> = table.methods.iter().map(|method| method.descriptor.description()).collect();
        let method_docs = method_docs.iter().map(String::as_str);
        comments.add_with_members(FILE_SERVICES, file.service.len(), &table.docs(), method_docs);
        file.service.push(service(table));
    }
    // `types` is the list into which the fields of `declared` point by index.
    for (declared, types) in package.types() {
        // proto3 needs a value 0 in each enum. If no variant has that number, `unspecified` names an added one, which
        // comes first and has no comment.
        let unspecified_docs = declared.unspecified.iter().map(|_| "");
        let member_docs = unspecified_docs.chain(declared.fields.iter().map(|field| &*field.docs));
        if declared.is_enum() {
            comments.add_with_members(FILE_ENUMS, file.enum_type.len(), &declared.docs, member_docs);
            let unspecified = declared.unspecified.iter().map(|name| (&**name, 0));
            let values = unspecified.chain(declared.fields.iter().map(|value| (&*value.name, value.number)));
            file.enum_type.push(enumeration(&declared.name, values));
        } else {
            comments.add_with_members(FILE_MESSAGES, file.message_type.len(), &declared.docs, member_docs);
            file.message_type.push(Scope { package: &package.name, types }.message(declared));
        }
    }
    file.source_code_info = Some(SourceCodeInfo { location: comments.locations });
    file
}

/// The comments of a file.
#[derive(Default)]
struct Comments {
    locations: Vec<Location>,
}

impl Comments {
    /// Adds the comments of a service, message or enum, and those of its methods, fields or values. A comment names its
    /// subject by a path of numbers: `list` is `FILE_SERVICES`, `FILE_MESSAGES` or `FILE_ENUMS`, and `index` is the
    /// position in that list of the file.
    fn add_with_members<'a>(
        &mut self,
        list: i32,
        index: usize,
        docs: &str,
        member_docs: impl Iterator<Item = &'a str>,
    ) {
        self.add(vec![list, index as i32], docs);
        for (member, docs) in (0..).zip(member_docs) {
            self.add(vec![list, index as i32, MEMBERS, member], docs);
        }
    }

    /// Adds `docs` as the comment before the item at `path`, unless it is empty.
    fn add(&mut self, path: Vec<i32>, docs: &str) {
        let docs = docs.trim();
        if docs.is_empty() {
            return;
        }
        self.locations.push(Location {
            path,
            // A span must have a line and two columns, but there is no source text that they could point into.
            span: vec![0; 3],
            leading_comments: Some(docs.lines().map(|line| format!(" {line}\n")).collect()),
            ..Location::default()
        });
    }
}

/// The file that packages import for JSON of any form.
pub(crate) fn struct_file() -> FileDescriptorProto {
    // `Value`, `Struct` and `ListValue`. They refer to each other by their indexes, which begin at 0 here.
    let types = &Type::for_any_json(0);
    FileDescriptorProto {
        message_type: types.iter().map(|message_type| Scope { package: GOOGLE, types }.message(message_type)).collect(),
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

/// The descriptor of a service with its methods.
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
            // The further names are aliases.
            name: Some(method.names[0].clone()),
            input_type: Some(scope.full_name(&table.types[method.request].name)),
            output_type: Some(scope.full_name(&table.types[method.response].name)),
            options: Some(options).filter(|options| *options != MethodOptions::default()),
            client_streaming: descriptor.takes_stream.then_some(true),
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
    /// The absolute name of a type, which begins with a dot. A name with a dot in it has its package already.
    fn full_name(self, name: &str) -> String {
        if name.contains('.') { format!(".{name}") } else { format!(".{}.{name}", self.package) }
    }

    /// The descriptor of a message, with the nested messages and `oneof`s that its maps and optional fields need.
    fn message(self, message_type: &Type) -> DescriptorProto {
        let own_name = message_type.name.rsplit('.').next().map(str::to_owned);
        let mut message = DescriptorProto { name: own_name, ..DescriptorProto::default() };
        let oneof = |name| OneofDescriptorProto { name: Some(name), options: None };
        if message_type.is_oneof {
            message.oneof_decl.push(oneof(message_type.oneof_name()));
        }
        for field in &message_type.fields {
            let mut described = FieldDescriptorProto {
                json_name: Some(field.json_name()),
                options: field.is_deprecated.then(|| FieldOptions { deprecated: Some(true), ..Default::default() }),
                ..self.field(&field.name, field.number, field.element)
            };
            match (field.label, field.element) {
                _ if message_type.is_oneof => described.oneof_index = Some(0),
                (Label::Repeated, _) => described.set_label(ProtoLabel::Repeated),
                (Label::Map(key), _) => {
                    let entry = self.map_entry(field.json_name(), key, field.element);
                    described.set_label(ProtoLabel::Repeated);
                    described.set_type(ProtoType::Message);
                    described.type_name = Some(format!("{}.{}", self.full_name(&message_type.name), entry.name()));
                    message.nested_type.push(entry);
                }
                // A field with a message can be absent anyway, so it needs no mark as optional.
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

    /// The nested message that stands for one pair of the map `name`: a descriptor has a map as a list of these.
    fn map_entry(self, mut name: String, key: Element, value: Element) -> DescriptorProto {
        name[..1].make_ascii_uppercase();
        DescriptorProto {
            name: Some(name + "Entry"),
            field: vec![self.field("key", 1, key), self.field("value", 2, value)],
            options: Some(MessageOptions { map_entry: Some(true), ..MessageOptions::default() }),
            ..DescriptorProto::default()
        }
    }

    /// The descriptor of a field with a single element. Callers change the label for lists and maps.
    fn field(self, name: &str, number: u32, element: Element) -> FieldDescriptorProto {
        let type_name = element.name(self.types);
        let (kind, type_name) = match element {
            Element::Message(_) => (Some(ProtoType::Message), Some(self.full_name(type_name))),
            // Null is the enum `google.protobuf.NullValue`.
            Element::Enum(_) | Element::Null => (Some(ProtoType::Enum), Some(self.full_name(type_name))),
            // A scalar is known by its kind alone: `uint64` is `TYPE_UINT64`.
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
