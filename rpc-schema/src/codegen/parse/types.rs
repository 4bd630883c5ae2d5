//! Checks that messages have owned, concrete types. The generated code requires the traits that they must implement.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::visit::{self, Visit};
use syn::{GenericArgument, Ident, Lifetime, PathArguments, Type, TypePath, TypeReference, parse_quote};

use crate::codegen::diagnostics::Diagnostics;
pub(super) use crate::codegen::paths::{last_segment, segment_types, stream_item};

/// What a type is for.
#[derive(Clone, Copy)]
pub(super) enum Role {
    Argument,
    Reply,
    Error,
}

impl Role {
    fn as_str(self) -> &'static str {
        match self {
            Self::Argument => "argument",
            Self::Reply => "reply",
            Self::Error => "error",
        }
    }
}

/// Reports every part of `ty` that cannot be part of a message.
pub(super) fn check_owned(ty: &Type, role: Role, diagnostics: &mut Diagnostics) {
    let mut check = Check { role, diagnostics };
    match sized_form(ty) {
        Some(sized) => check.use_instead(&sized, ty),
        None => check.visit_type(ty),
    }
}

/// `String` for `str`, and `Vec<T>` for `[T]`. `None` for any other type, even `Box<str>`, which has a size already.
pub(super) fn sized_form(ty: &Type) -> Option<Type> {
    match ty {
        Type::Slice(_) => Some(owned(ty)),
        Type::Path(path) if path.path.is_ident("str") => Some(owned(ty)),
        _ => None,
    }
}

/// The types by which other frameworks return items one after the other. All of them are generic: a type of the same
/// name without arguments is the user's own.
const STREAMS: &[&str] =
    &["BoxStream", "LocalBoxStream", "Receiver", "UnboundedReceiver", "ReceiverStream", "RpcStream", "Streaming"];

/// The names of plain values in the standard library and in common crates.
const PLAIN_VALUES: &[&str] = &[
    "bool",
    "char",
    "String",
    "u8",
    "u16",
    "u32",
    "u64",
    "u128",
    "usize",
    "i8",
    "i16",
    "i32",
    "i64",
    "i128",
    "isize",
    "f32",
    "f64",
    "Option",
    "Vec",
    "VecDeque",
    "HashMap",
    "BTreeMap",
    "IndexMap",
    "HashSet",
    "BTreeSet",
    "IndexSet",
    "Value",
    "Map",
    "Number",
    "RawValue",
    "Bytes",
    "PathBuf",
    "Duration",
    "SystemTime",
    "IpAddr",
    "Ipv4Addr",
    "Ipv6Addr",
    "SocketAddr",
    "SocketAddrV4",
    "SocketAddrV6",
    "Uuid",
    "Url",
    "Decimal",
    "Version",
    "DateTime",
    "NaiveDate",
    "NaiveTime",
    "NaiveDateTime",
    "OffsetDateTime",
    "Timestamp",
    "NonZero",
    "NonZeroU8",
    "NonZeroU16",
    "NonZeroU32",
    "NonZeroU64",
    "NonZeroUsize",
    "NonZeroI8",
    "NonZeroI16",
    "NonZeroI32",
    "NonZeroI64",
];

/// Whether a type is a plain value, such as a number or a list, judging by how it is written.
pub(super) fn is_plain_value(ty: &Type) -> bool {
    match ty {
        Type::Tuple(_) | Type::Array(_) | Type::Slice(_) => true,
        Type::Paren(paren) => is_plain_value(&paren.elem),
        Type::Group(group) => is_plain_value(&group.elem),
        Type::Path(path) => path.path.segments.last().is_some_and(|segment| {
            let name = segment.ident.to_string();
            match name.as_str() {
                "Box" | "Arc" | "Rc" => first_type(&segment.arguments).is_some_and(is_plain_value),
                _ => PLAIN_VALUES.contains(&name.as_str()),
            }
        }),
        _ => false,
    }
}

struct Check<'a> {
    role: Role,
    diagnostics: &'a mut Diagnostics,
}

impl Check<'_> {
    fn use_instead(&mut self, better: &Type, wrong: &impl ToTokens) {
        let role = self.role.as_str();
        let better = type_text(better);
        let text = type_text(wrong);
        let message = format_args!("an RPC {role} must be owned: use `{better}` instead of `{text}`");
        self.diagnostics.report(wrong, message);
    }

    fn not_concrete(&mut self, ty: &impl ToTokens) {
        let role = self.role.as_str();
        let text = type_text(ty);
        let message =
            format_args!("an RPC {role} must have a concrete type, which its schema describes: `{text}` is not");
        self.diagnostics.report(ty, message);
    }
}

impl<'ast> Visit<'ast> for Check<'_> {
    fn visit_type(&mut self, ty: &'ast Type) {
        match ty {
            Type::ImplTrait(_)
            | Type::TraitObject(_)
            | Type::Infer(_)
            | Type::Never(_)
            | Type::Macro(_)
            | Type::Verbatim(_) => self.not_concrete(ty),
            Type::Ptr(_) | Type::FnPtr(_) => {
                let message = format_args!("`{}` cannot be sent to another process", type_text(ty));
                self.diagnostics.report(ty, message);
            }
            _ => visit::visit_type(self, ty),
        }
    }

    fn visit_type_reference(&mut self, reference: &'ast TypeReference) {
        self.use_instead(&owned(&reference.elem), reference);
    }

    /// Reports a `Cow` that borrows, a stream, and a path that begins with `Self`. Where a stream is allowed, only the
    /// type of its items is checked, so any stream that is found here is misplaced.
    fn visit_type_path(&mut self, path: &'ast TypePath) {
        match path.path.segments.last() {
            Some(segment) if segment.ident == "Cow" && borrows(&segment.arguments) => {
                if let Some(elem) = first_type(&segment.arguments) {
                    self.use_instead(&owned(elem), path);
                }
            }
            Some(segment) if !segment.arguments.is_none() && STREAMS.contains(&segment.ident.to_string().as_str()) => {
                let item = segment_types(&segment.arguments).last().map_or_else(|| "T".to_owned(), type_text);
                let message = match self.role {
                    Role::Reply => {
                        format!("a stream of replies is the whole reply: return `RpcResult<RpcStream<{item}>>`")
                    }
                    Role::Argument => {
                        let place = "a stream from the caller is the only parameter of an `async` method";
                        format!("{place}: take `RpcStream<{item}>` alone, or a `Vec<{item}>`")
                    }
                    Role::Error => format!("an RPC error cannot be a stream: take a `Vec<{item}>`"),
                };
                self.diagnostics.report(path, message);
            }
            _ if path.path.segments.first().is_some_and(|first| first.ident == "Self") => {
                self.not_concrete(path);
            }
            _ => visit::visit_type_path(self, path),
        }
    }

    fn visit_lifetime(&mut self, lifetime: &'ast Lifetime) {
        if lifetime.ident != "static" {
            let role = self.role.as_str();
            let message = format_args!("an RPC {role} must be owned: it cannot have the lifetime `{lifetime}`");
            self.diagnostics.report(lifetime, message);
        }
    }
}

/// The owned form of a borrowed type.
pub(super) fn owned(borrowed: &Type) -> Type {
    if let Type::Slice(slice) = borrowed {
        let elem = &slice.elem;
        return parse_quote!(Vec<#elem>);
    }
    let mut owned = borrowed.clone();
    if let Type::Path(path) = &mut owned
        && let Some(segment) = path.path.segments.last_mut()
    {
        let name = match segment.ident.to_string().as_str() {
            "str" => "String",
            "Path" => "PathBuf",
            "OsStr" => "OsString",
            "CStr" => "CString",
            _ => return owned,
        };
        segment.ident = Ident::new(name, segment.ident.span());
    }
    owned
}

/// Whether the arguments of a type include a lifetime other than `'static`.
fn borrows(arguments: &PathArguments) -> bool {
    let PathArguments::AngleBracketed(arguments) = arguments else { return false };
    arguments
        .args
        .iter()
        .any(|argument| matches!(argument, GenericArgument::Lifetime(lifetime) if lifetime.ident != "static"))
}

fn first_type(arguments: &PathArguments) -> Option<&Type> {
    segment_types(arguments).next()
}

/// A type with the usual spacing. `prettyplease` only formats whole files, so the type goes into an alias that is cut
/// off again.
pub(super) fn type_text(ty: &impl ToTokens) -> String {
    let alias: TokenStream = quote!(type T = #ty;);
    match syn::parse2(alias.clone()) {
        Ok(file) => {
            let text = prettyplease::unparse(&file);
            let text = text.trim().trim_start_matches("type T = ").trim_end_matches(';');
            text.split_whitespace().collect::<Vec<_>>().join(" ")
        }
        Err(_) => ty.to_token_stream().to_string(),
    }
}
