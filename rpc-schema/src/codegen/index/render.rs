//! The service index as Rust source.

use syn::{Attribute, parse_quote};

use super::IndexedService;
use crate::codegen::fingerprint;

/// The source of the index: the list `SERVICES`, and for each service an assertion that the macro has read the same
/// trait. `others` are the paths of the indexes of other crates, whose services the list includes.
pub(super) fn render(services: &[IndexedService], others: &[String]) -> String {
    // Both branches stop in the middle of a declaration: `pub static SERVICES`, or `const OWN` if `SERVICES` also has
    // the services of other crates. The code below completes it with the list of this crate's services.
    let mut source = if others.is_empty() {
        "/// All annotated services of this crate, in the order of the source.\npub static SERVICES".to_owned()
    } else {
        joined(others)
    };
    source.push_str(": &[&::traitwire::ServiceDescriptor] = &[\n");
    for indexed in services {
        source += &format!("    // {}\n", indexed.place());
        source += &format!("    {}&{},\n", cfgs(indexed, " "), descriptor(indexed));
    }
    source.push_str("];\n");
    source.extend(services.iter().map(assertion));
    source
}

/// The source of `SERVICES` for an index that includes the indexes `others`. It ends with `const OWN`, which the caller
/// completes with the type and the list of this crate's services.
fn joined(others: &[String]) -> String {
    let lists: String = others.iter().map(|path| format!(", ::{path}::SERVICES")).collect();
    let lengths: String = others.iter().map(|path| format!(" + ::{path}::SERVICES.len()")).collect();
    format!(
        "/// All annotated services of this crate, in the order of the source, and then those of other crates.\n\
         pub static SERVICES: &[&::traitwire::ServiceDescriptor] =\n    \
         &::traitwire::codegen::join_services::<{{ OWN.len(){lengths} }}>(&[OWN{lists}]);\n\n\
         const _: () = ::traitwire::codegen::assert_distinct_names(SERVICES);\n\n\
         const OWN"
    )
}

/// A compile-time assertion that the macro has computed the same fingerprint for the service as the scan.
fn assertion(indexed: &IndexedService) -> String {
    let descriptor = descriptor(indexed);
    let fingerprint = fingerprint::fingerprint(&indexed.service);
    let place = indexed.place();
    let name = &indexed.service.names.service;
    format!(
        "\n{}const _: () = ::core::assert!(\n    {descriptor}.fingerprint == {fingerprint:#018x},\n    \
         \"the build script read another `{name}` at {} than the macro did\",\n);\n",
        cfgs(indexed, "\n"),
        place.escape_default(),
    )
}

/// The conditions of the service, each followed by `separator`.
fn cfgs(indexed: &IndexedService, separator: &str) -> String {
    indexed.cfgs.iter().map(|cfg| format!("{}{separator}", cfg_text(cfg))).collect()
}

/// An attribute with the usual spacing.
fn cfg_text(cfg: &Attribute) -> String {
    // `prettyplease` only formats whole files, so the attribute goes on an item that is cut off again.
    let text = prettyplease::unparse(&parse_quote! { #cfg struct Item; });
    text.trim_end().trim_end_matches("struct Item;").trim_end().to_owned()
}

fn descriptor(indexed: &IndexedService) -> String {
    format!("{}::{}", indexed.module, indexed.service.names.descriptor)
}
