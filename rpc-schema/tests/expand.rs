//! Golden expansions of small annotated traits. `UPDATE_EXPECT=1` updates them. Keep a difference only if you can
//! explain it.

use std::path::PathBuf;

use expect_test::{expect, expect_file};
use proc_macro2::TokenStream;
use quote::ToTokens;
use traitwire_schema::codegen;

/// Expands the one trait in `tests/expand/{name}.rs`, laid out as a file.
fn expand_file(name: &str) -> String {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("tests/expand/{name}.rs"));
    let file = syn::parse_file(&std::fs::read_to_string(path).unwrap()).unwrap();
    let [syn::Item::Trait(item)] = &file.items[..] else { panic!("one trait is expected in {name}.rs") };
    let mut item = item.clone();
    let annotation = item.attrs.iter().position(|attribute| attribute.path().is_ident("service")).unwrap();
    let attribute = match item.attrs.remove(annotation).meta {
        syn::Meta::List(list) => list.tokens,
        _ => TokenStream::new(),
    };
    let expansion = codegen::pretty(&codegen::expand(attribute, item.into_token_stream()));
    format!("//! What becomes of `{name}.rs`.\n\n{expansion}")
}

/// The messages of all mistakes in `item`.
fn diagnostics(attribute: &str, item: &str) -> String {
    match codegen::parse(attribute.parse().unwrap(), item.parse().unwrap()) {
        Ok(_) => "none".to_owned(),
        Err(errors) => errors.into_iter().map(|error| format!("{error}\n")).collect(),
    }
}

#[test]
fn an_ordinary_service() {
    expect_file!["expand/kv.expanded.rs"].assert_eq(&expand_file("kv"));
}

#[test]
fn several_parameters_and_an_error_of_its_own() {
    expect_file!["expand/bank.expanded.rs"].assert_eq(&expand_file("bank"));
}

#[test]
fn conditions_raw_names_aliases_and_another_path_of_the_runtime() {
    let expansion = expand_file("raw");
    assert!(!expansion.contains("::traitwire"), "the runtime is called by a path that it may not have");
    expect_file!["expand/raw.expanded.rs"].assert_eq(&expansion);
}

#[test]
fn a_replicated_service() {
    expect_file!["expand/ledger.expanded.rs"].assert_eq(&expand_file("ledger"));
}

#[test]
fn a_stream() {
    expect_file!["expand/feed.expanded.rs"].assert_eq(&expand_file("feed"));
}

/// Commands run on every node, one at a time, and the log outlives the values that they borrow.
#[test]
fn mistakes_in_a_replicated_service() {
    let found = diagnostics(
        "replicated",
        "trait Ledger {
            async fn waits(&mut self);
            fn consumes(self);
            fn is_generic<T>(&mut self, value: T);
            fn reads_a_clock(&mut self, now: Instant);
            fn rolls_dice(&mut self, dice: &mut StdRng);
            fn has_its_context_last(&mut self, key: String, cx: &ApplyContext);
            fn lends(&self) -> &str;
            fn streams(&self) -> RpcStream<u64>;
        }",
    );
    expect![[r#"
        a method of a replicated service cannot wait, because every node runs it: remove `async`
        a command takes `&mut self`, and a query takes `&self`
        an RPC cannot be generic: its schemas describe concrete types
        `Instant` differs from node to node: take `cx: &ApplyContext`, which has the time and random numbers of the log
        `StdRng` differs from node to node: take `cx: &ApplyContext`, which has the time and random numbers of the log
        the context comes right after `self`
        an RPC reply must be owned: use `String` instead of `&str`
        a method of a replicated service returns at once, and cannot return a stream
    "#]]
    .assert_eq(&found);
}

#[test]
fn a_method_that_is_wrong_takes_nothing_else_with_it() {
    expect_file!["expand/broken.expanded.rs"].assert_eq(&expand_file("broken"));
}

#[test]
fn every_mistake_is_reported_in_one_run() {
    let found = diagnostics(
        r#"compat = "forward", prefx = "kv""#,
        "trait Kv {
            fn get(self, key: &str) -> Option<String>;
            #[rpc(hedge = \"1h\", retry = 2)]
            async fn put(&self, (key, value): (String, &[u8])) -> RpcResult<&str>;
        }",
    );
    expect![[r#"
        `compat` must be "full", "backward" or "none", not "forward"
        `#[service]` has no option `prefx`: did you mean `prefix`?
        a service must be `Send` and `Sync`: write `trait Kv: Send + Sync`
        an RPC must be `async`: write `async fn get`
        an RPC must take `&self`, because calls run concurrently
        an RPC argument must be owned: use `String` instead of `&str`
        an RPC can always fail: return `RpcResult<Option<String>>` instead of `Option<String>`
        `hedge` must be a whole number and a unit, such as "20ms", "2s" or "1m"
        `hedge` sends a second copy of a call, so the method must be `read_only`
        `retry` may execute a call twice, so the method must be `read_only` or `idempotent`
        an RPC argument must be owned: use `Vec<u8>` instead of `&[u8]`
        a parameter needs a plain name, as in `args: (String, &[u8])`
        an RPC reply must be owned: use `String` instead of `&str`
    "#]]
    .assert_eq(&found);
}
