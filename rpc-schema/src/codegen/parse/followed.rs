//! Tokens -> model: the events and the live queries of a replicated service. They become methods with streams, so that
//! documents, contracts and clients need to know nothing else about them.

use proc_macro2::Literal;
use quote::format_ident;
use syn::ext::IdentExt;
use syn::{TraitItemFn, parse_quote};

use super::{Style, docs, method};
use crate::codegen::diagnostics::Diagnostics;
use crate::codegen::model::{Method, Service, Stream, WireName};
use crate::codegen::names;

/// The longest silence of these streams.
const HEARTBEAT_MS: u64 = 5_000;

/// Adds a streaming method for the service's `events`, if it has any, and one for each live query. One whose name
/// a written method has is reported instead. `index` is the first number that no method has.
pub(super) fn add_streams(service: &mut Service, index: usize, diagnostics: &mut Diagnostics) {
    let events = events_method(service, index, diagnostics);
    let queries = service.methods.iter().filter(|method| method.is_live);
    // The stream of events has `index`, and the live queries follow it. Each stream is paired with its option's name.
    let followed = queries.zip(index + 1..).map(|(query, index)| ("live", live_method(service, query, index)));
    let streams: Vec<_> = followed.chain(events.map(|method| ("events", method))).collect();
    let written = service.methods.len();
    for (option, stream) in streams {
        let name = &stream.wire_name.text;
        let clashes =
            |other: &&Method| other.ident() == stream.ident() || other.wire_names().any(|taken| taken.text == *name);
        match service.methods[..written].iter().find(clashes) {
            Some(other) => {
                let message = format_args!("the option `{option}` generates `{}` for `{name}`", stream.ident());
                diagnostics.report(other.ident(), format_args!("{message}: give this method another name"));
            }
            None => service.methods.push(stream),
        }
    }
}

/// The method `events`, which is parsed as if the user had written it.
fn events_method(service: &Service, index: usize, diagnostics: &mut Diagnostics) -> Option<Method> {
    let event = service.events.as_ref()?;
    let client = service.client_crate();
    // `Style::Async` below lets it return a stream, which the methods of a replicated service cannot.
    let mut item: TraitItemFn = parse_quote! {
        #[doc = " Reports the events after a revision, or from now on."]
        #[doc = ""]
        #[doc = " They come in order, each once. After a broken connection, the stream continues at any node. It fails"]
        #[doc = " with `out_of_range` if some of the events are no longer kept."]
        #[rpc(read_only, resume(after = revision))]
        async fn events(
            &self,
            #[doc = " Begins after this revision."]
            #[rpc(default)]
            #[schemars(example = ::core::option::Option::None::<u64>)]
            after: ::core::option::Option<u64>,
        ) -> RpcResult<RpcStream<#client::replicated::Emitted<#event>>>;
    };
    let owner = super::Owner { name: &service.ident, prefix: &service.prefix, style: Style::Async, context: None };
    let mut method = method::parse(index, &mut item, owner, diagnostics)?;
    method.stream.as_mut()?.heartbeat_ms = HEARTBEAT_MS;
    Some(method)
}

/// The method that streams the answers of `query`: `get_live` with the wire name `get.live` for a query `get`.
fn live_method(service: &Service, query: &Method, index: usize) -> Method {
    let mut method = query.clone();
    let ident = format_ident!("{}_live", query.ident().unraw(), span = query.ident().span());
    let summary =
        format!(" Follows `{}`: reports its current answer, and then each different one.", query.wire_name.text);
    method.item.attrs.retain(|attribute| !attribute.path().is_ident("doc"));
    method.item.attrs.extend([
        parse_quote!(#[doc = #summary]),
        parse_quote!(#[doc = ""]),
        parse_quote!(#[doc = " It may skip answers, but never the last one. An error of the query ends the stream."]),
    ]);
    method.wire_name = live_name(&query.wire_name);
    method.aliases = query.aliases.iter().map(live_name).collect();
    method.index = Literal::usize_unsuffixed(index);
    method.docs = docs(&method.item.attrs);
    method.constant = names::constant(&ident);
    // If the query has a struct of arguments, the stream gets one of its own.
    method.parameters.arguments = method.parameters.arguments.map(|_| names::arguments(&service.ident, &ident));
    method.stream = Some(Stream { resume: None, heartbeat_ms: HEARTBEAT_MS });
    // An error of the query arrives as an `RpcError`, and hedging needs a single reply.
    method.error = None;
    method.hedge_ms = None;
    method.item.sig.ident = ident;
    // These options belong to the query alone.
    method.is_live = false;
    method.tool = None;
    method.grpc_name = None;
    method.written = None;
    method
}

fn live_name(name: &WireName) -> WireName {
    WireName { text: format!("{}.live", name.text), span: name.span }
}
