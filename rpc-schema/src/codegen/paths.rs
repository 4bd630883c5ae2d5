//! The parts of a type as it is written.

use syn::{GenericArgument, PathArguments, Type};

/// The types between the angle brackets of a path segment: `T` and `E` of `Result<T, E>`.
pub(super) fn segment_types(arguments: &PathArguments) -> impl Iterator<Item = &Type> {
    let arguments = match arguments {
        PathArguments::AngleBracketed(arguments) => Some(&arguments.args),
        _ => None,
    };
    arguments.into_iter().flatten().filter_map(|argument| match argument {
        GenericArgument::Type(ty) => Some(ty),
        _ => None,
    })
}

/// The items of an `RpcStream`.
pub(super) fn stream_item(reply: &Type) -> Option<&Type> {
    let segment = last_segment(reply)?;
    if segment.ident != "RpcStream" {
        return None;
    }
    segment_types(&segment.arguments).next()
}

/// The last segment of a type's path, if it has one.
pub(super) fn last_segment(ty: &Type) -> Option<&syn::PathSegment> {
    match ty {
        Type::Path(path) => path.path.segments.last(),
        Type::Group(group) => last_segment(&group.elem),
        Type::Paren(paren) => last_segment(&paren.elem),
        _ => None,
    }
}
