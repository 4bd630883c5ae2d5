//! Compares the transcoder with prost-reflect, which reads the `.proto` text. `tests/fuzz` uses this file too.

use std::sync::LazyLock;

use prost_reflect::prost::Message as _;
use prost_reflect::prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor};
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver};
use serde_json::Value;
use serde_json::value::RawValue;
use traitwire::grpc::{Codec, Role};
use traitwire::schema::grpc::{Package, Table};

use super::shapes::SERVICE;

/// The limit for the JSON of a message.
pub(crate) const JSON_BYTES_MAX: usize = 1 << 20;

pub(crate) struct Oracle {
    pub(crate) table: Table,
    pub(crate) codec: Codec,
    pub(crate) proto_json: Codec,
    pool: DescriptorPool,
}

pub(crate) static ORACLE: LazyLock<Oracle> = LazyLock::new(|| {
    let package = Package::all(&[SERVICE]).unwrap().remove(0);
    let pool = compile(&package);
    let table = package.tables[0].clone();
    Oracle { codec: Codec::new(table.types.clone()), proto_json: Codec::new(table.types_in_proto_json()), table, pool }
});

/// What protox makes of the text of a package.
pub(crate) fn compile(package: &Package) -> DescriptorPool {
    struct Text(String, String);
    impl FileResolver for Text {
        fn open_file(&self, name: &str) -> Result<File, protox::Error> {
            if name == self.0 { File::from_source(name, &self.1) } else { Err(protox::Error::file_not_found(name)) }
        }
    }
    let mut files = ChainFileResolver::new();
    files.add(Text(package.path(), package.text()));
    files.add(GoogleFileResolver::new());
    let mut compiler = protox::Compiler::with_file_resolver(files);
    compiler.include_imports(true).open_file(package.path()).unwrap_or_else(|it| panic!("{it:?}\n{}", package.text()));
    compiler.descriptor_pool()
}

impl Oracle {
    /// The place and the descriptor of the reply of a method.
    pub(crate) fn message(&self, method: usize) -> (usize, MessageDescriptor) {
        let at = self.table.methods[method].response;
        (at, self.pool.get_message_by_name(&format!("{}.{}", self.table.package, self.table.types[at].name)).unwrap())
    }

    /// `None` if the message is refused, or if its JSON is beyond what a `Value` holds.
    fn value(&self, codec: &Codec, at: usize, binary: &[u8]) -> Option<(Vec<u8>, Value)> {
        let json = codec.to_json(at, binary, Role::Reply, JSON_BYTES_MAX).ok()?;
        assert!(json.len() <= JSON_BYTES_MAX);
        serde_json::from_slice::<&RawValue>(&json).expect("the transcoder writes JSON");
        let value = serde_json::from_slice(&json).ok()?;
        Some((json, value))
    }

    /// Checks any bytes. The first one chooses the message, and the rest is read in binary and as JSON. Returns whether
    /// both sides took it for a binary message.
    pub(crate) fn check(&self, input: &[u8]) -> bool {
        let Some((method, bytes)) = input.split_first() else { return false };
        let (at, descriptor) = self.message(usize::from(*method) % self.table.methods.len());
        for codec in [&self.codec, &self.proto_json] {
            let [request, reply] = [Role::Request, Role::Reply].map(|role| {
                let mut binary = Vec::new();
                codec.to_binary(at, bytes, role, &mut binary).ok().map(|()| binary)
            });
            // Replies take a shortcut.
            assert!(request.is_none() || request == reply, "the shortcut reads another message in {bytes:?}");
            if let Some(binary) = reply {
                DynamicMessage::decode(descriptor.clone(), &binary[..]).expect("the transcoder writes Protobuf");
            }
        }
        self.value(&self.proto_json, at, bytes);
        let Some((json, ours)) = self.value(&self.codec, at, bytes) else { return false };
        let mut binary = Vec::new();
        self.codec.to_binary(at, &json, Role::Reply, &mut binary).expect("the transcoder reads its own JSON");
        let read = |binary: &[u8]| self.value(&self.codec, at, binary).map(|(_, value)| value);
        assert_eq!(read(&binary).as_ref(), Some(&ours), "another message comes back from {bytes:?}");
        if has_mistyped_map(&descriptor, bytes) {
            return false;
        }
        let Ok(theirs) = DynamicMessage::decode(descriptor, bytes) else { return false };
        assert_eq!(read(&theirs.encode_to_vec()), Some(ours), "prost-reflect reads another message in {bytes:?}");
        true
    }
}

/// Whether a map field has a wire type other than that of a message. Google's libraries skip such a field, as the
/// transcoder does, and prost-reflect takes it for a pair.
fn has_mistyped_map(message: &MessageDescriptor, mut bytes: &[u8]) -> bool {
    while let Ok((number, wire_type)) = decode_key(&mut bytes) {
        let field = message.get_field(number);
        let before = bytes;
        if skip_field(wire_type, number, &mut bytes, DecodeContext::default()).is_err() {
            return false;
        }
        let Some(field) = field else { continue };
        let mut value = &before[..before.len() - bytes.len()];
        let is_mistyped = match (wire_type, field.kind().as_message()) {
            (WireType::LengthDelimited, Some(inner)) => {
                decode_varint(&mut value).is_ok() && has_mistyped_map(inner, value)
            }
            _ => field.is_map(),
        };
        if is_mistyped {
            return true;
        }
    }
    false
}
