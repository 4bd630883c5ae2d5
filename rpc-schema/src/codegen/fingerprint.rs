//! The fingerprint of a service: a hash of its names, attributes and types as they are written, without spacing and doc
//! comments. The macro reads the compiler's tokens, a build script those of a parsed file. Equal fingerprints prove
//! that both have read the same trait.

use std::fmt::Write;

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use quote::ToTokens;

use super::model::{Method, ParameterDefault, ResumeFields, Service, WireName};
use crate::ToolOffer;

/// The fingerprint of `service`.
pub(super) fn fingerprint(service: &Service) -> u64 {
    fnv1a_64(canonical(service).as_bytes())
}

/// FNV-1a with 64 bits (Fowler, Noll, Vo): small, and the same on all platforms. It detects mistakes, not attacks.
fn fnv1a_64(bytes: &[u8]) -> u64 {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    bytes.iter().fold(OFFSET_BASIS, |hash, &byte| (hash ^ u64::from(byte)).wrapping_mul(PRIME))
}

/// The text that is hashed: one fact per line, in the order of the source.
fn canonical(service: &Service) -> String {
    let mut text = String::new();
    let mut fact = |key: &str, value: &dyn std::fmt::Display| {
        writeln!(text, "{key} {value}").expect("writing to a string cannot fail");
    };
    fact("service", &service.names.service);
    fact("prefix", &service.prefix);
    fact("compat", &service.compat.as_str());
    if service.is_internal {
        fact("internal", &true);
    }
    if service.is_replicated {
        fact("replicated", &true);
    }
    if service.version > 1 {
        fact("versions", &format_args!("{} {}", service.oldest, service.version));
    }
    if let Some(since) = service.atomic_since {
        fact("atomic since", &since);
    }
    if let Some(state) = &service.state {
        fact("state", &tokens_text(state));
    }
    if let Some(upgrade) = &service.upgrade {
        fact("upgrade", &upgrade.item.sig.ident);
    }
    for timer in timers(service) {
        fact("timer", &timer.wire_name.text);
    }
    for task in &service.tasks {
        fact("task", &task.ident);
    }
    if let Some(name) = &service.grpc.name {
        fact("grpc", &name.value());
    }
    for (method, name) in service.grpc_method_names() {
        fact("grpc name", &format_args!("{method} {}", name.value()));
    }
    for (option, value) in &service.grpc.file_options {
        fact(option, value);
    }
    if let Some(seconds) = &service.keep_keys_seconds {
        fact("keep_keys", seconds);
    }
    fact("reserved", &joined(&service.reserved));
    for method in &service.methods {
        method_facts(method, &mut fact);
        if let Some(offer) = method.tool {
            fact("tool", &(offer == ToolOffer::OptIn));
        }
    }
    text
}

/// The methods with the option `timer`, and then the `then` of each task.
fn timers(service: &Service) -> impl Iterator<Item = &Method> {
    let thens = service.tasks.iter().filter_map(|task| task.options.then.as_ref());
    let thens = thens.filter_map(|then| service.methods.iter().find(|method| method.ident() == then));
    service.methods.iter().filter(|method| method.has_timer_option).chain(thens)
}

/// Calls `fact` with the key and the value of each property of `method` that the fingerprint covers.
fn method_facts(method: &Method, fact: &mut impl FnMut(&str, &dyn std::fmt::Display)) {
    fact("method", method.ident());
    fact("name", &method.wire_name.text);
    fact("aliases", &joined(&method.aliases));
    fact("idempotency", &method.idempotency.as_str());
    fact("timeout", &format_args!("{:?}", method.timeout_ms));
    fact("retry", &format_args!("{:?}", method.retries));
    fact("hedge", &format_args!("{:?}", method.hedge_ms));
    fact("detach", &method.detach);
    if method.urgent {
        fact("urgent", &true);
    }
    fact("deprecated", &format_args!("{:?}", method.deprecated));
    if let Some(stream) = &method.stream {
        fact("heartbeat", &stream.heartbeat_ms);
        if let Some(ResumeFields { argument, item }) = &stream.resume {
            fact("resume", &format_args!("{argument} {item}"));
        }
    }
    for cfg in &method.cfgs {
        fact("cfg", &tokens_text(cfg));
    }
    for parameter in &method.parameters.list {
        fact("parameter", &format_args!("{} {}", parameter.ident, tokens_text(&parameter.ty)));
        if let Some(name) = &parameter.name {
            fact("parameter name", name);
        }
        match &parameter.default {
            None => {}
            Some(ParameterDefault::OfType) => fact("default", &"of the type"),
            Some(ParameterDefault::Value(value)) => fact("default", &tokens_text(value)),
        }
    }
    fact("output", &tokens_text(&method.item.sig.output));
}

fn joined(names: &[WireName]) -> String {
    names.iter().map(|name| name.text.as_str()).collect::<Vec<_>>().join(" ")
}

/// Tokens as text, separated by single spaces. The spacing of `to_string` is not specified.
pub(super) fn tokens_text(tokens: impl ToTokens) -> String {
    words(tokens.to_token_stream()).join(" ")
}

/// The text of each token, with the delimiters of groups as words of their own.
fn words(tokens: TokenStream) -> Vec<String> {
    let of_token = |token: TokenTree| {
        let TokenTree::Group(group) = &token else { return vec![token.to_string()] };
        let (open, close) = match group.delimiter() {
            Delimiter::Parenthesis => ("(", ")"),
            Delimiter::Brace => ("{", "}"),
            Delimiter::Bracket => ("[", "]"),
            // Invisible delimiters come from `macro_rules!` and not from the source.
            Delimiter::None => return words(group.stream()),
        };
        [vec![open.to_owned()], words(group.stream()), vec![close.to_owned()]].concat()
    };
    tokens.into_iter().flat_map(of_token).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use proc_macro2::{Group, Ident, Span};
    use quote::quote;

    fn fingerprint(attribute: &str, item: &str) -> u64 {
        super::fingerprint(&crate::codegen::parse(attribute.parse().unwrap(), item.parse().unwrap()).unwrap())
    }

    const PLAIN: &str = "trait Kv: Send + Sync {
        #[rpc(read_only, timeout = \"2s\")]
        async fn get(&self, args: Page<Vec<GetArgs>>) -> RpcResult<GetReply>;
    }";

    #[test]
    fn spacing_comments_and_visibility_do_not_matter() {
        let spaced = "/** Reads. */ pub trait Kv : Send+Sync {
            /// Reads a key.
            #[rpc( read_only , timeout=\"2s\" , )] // here
            async fn get( & self , args : Page < Vec <GetArgs> > , )->RpcResult<  GetReply>;
        }";
        assert_eq!(fingerprint("", PLAIN), fingerprint("", spaced));
        assert_eq!(fingerprint("", PLAIN), fingerprint("crate = \"renamed\"", PLAIN));
    }

    #[test]
    fn every_other_fact_matters() {
        let mut seen = vec![fingerprint("", PLAIN)];
        for attribute in ["prefix = \"kv\"", "compat = \"full\"", "internal", "reserved(\"old\")"] {
            seen.push(fingerprint(attribute, PLAIN));
        }
        for (from, to) in [
            ("Kv", "Kw"),
            ("get", "fetch"),
            ("args", "arguments"),
            ("Vec", "Box"),
            ("GetReply", "Reply"),
            ("read_only", "idempotent"),
            ("2s", "3s"),
            ("read_only", "read_only, aliases(\"old_get\")"),
            ("read_only", "read_only, name = \"fetch\""),
            ("read_only", "read_only, retry = 2"),
            ("read_only", "read_only, hedge = \"20ms\""),
            ("read_only", "read_only, detach"),
            ("read_only", "read_only, urgent"),
            ("RpcResult<GetReply>", "RpcResult<RpcStream<GetReply>>"),
            ("read_only", "read_only, deprecated = \"use fetch\""),
            ("async", "#[cfg(unix)] async"),
        ] {
            seen.push(fingerprint("", &PLAIN.replace(from, to)));
        }
        let count = seen.len();
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen.len(), count, "two different services have the same fingerprint");
    }

    #[test]
    fn versions_matter_unless_they_are_the_defaults() {
        let of = |options: &str| fingerprint(&format!("replicated, {options}"), "trait Kv { fn get(&self); }");
        assert_eq!(of(""), of("version = 1, oldest = 1"));
        let all = ["", "version = 2", "version = 2, oldest = 2", "state = Table", "state = Vec<Table>"].map(of);
        assert_eq!(std::collections::BTreeSet::from(all).len(), all.len());
    }

    #[test]
    fn the_hash_is_the_published_one() {
        assert_eq!(fnv1a_64(b""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(fnv1a_64(b"a"), 0xaf63_dc4c_8601_ec8c);
        assert_eq!(fingerprint("", PLAIN), 0x84ce_0ef9_5171_fa30);
    }

    #[test]
    fn tokens_of_the_compiler_and_of_a_file_give_the_same_text() {
        // The compiler wraps tokens from a `macro_rules!` in groups, joins punctuation differently and has other spans.
        let name = Ident::new("GetArgs", Span::mixed_site());
        let wrapped = Group::new(Delimiter::None, quote!(Vec<#name>));
        let built = quote!(Page<#wrapped>);
        let parsed: TokenStream = "Page<Vec<GetArgs>>".parse().unwrap();
        assert_eq!(tokens_text(built), tokens_text(parsed));
    }
}
