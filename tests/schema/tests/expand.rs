//! Golden expansions of small annotated traits. `UPDATE_EXPECT=1` updates them. Keep a difference only if you can
//! explain it.

use std::path::PathBuf;

use expect_test::{expect, expect_file};
use proc_macro2::{TokenStream, TokenTree};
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
    let expansion = codegen::expand(attribute.parse().unwrap(), item.parse().unwrap());
    let tokens: Vec<TokenTree> = expansion.into_iter().collect();
    let mut messages = String::new();
    for call in tokens.windows(3) {
        if let [TokenTree::Ident(name), _, TokenTree::Group(message)] = call
            && name == "compile_error"
        {
            messages += &syn::parse2::<syn::LitStr>(message.stream()).unwrap().value();
            messages.push('\n');
        }
    }
    if messages.is_empty() { "none".to_owned() } else { messages }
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
fn a_replicated_service_with_versions() {
    expect_file!["expand/seats.expanded.rs"].assert_eq(&expand_file("seats"));
}

#[test]
fn an_upgrade_method_needs_no_context() {
    let item = "trait Seats { fn book(&mut self); #[cfg(unix)] #[rpc(upgrade)] fn convert(&mut self, _: u32) {} }";
    let expansion = codegen::pretty(&codegen::expand("replicated".parse().unwrap(), item.parse().unwrap()));
    assert!(expansion.contains("#[cfg(unix)]\n    fn upgrade_service("), "{expansion}");
    assert!(expansion.contains("<S as Seats>::convert(state, to);"), "{expansion}");
    assert!(!expansion.contains("compile_error"), "{expansion}");
}

#[test]
fn each_mistake_in_the_versions_is_one_error() {
    let replicated = [
        "version = 0",
        "version = 2, oldest = 0",
        "version = 2, oldest = 3",
        "oldest = 2",
        "version = \"2\", oldest = 2",
        "version = -1",
        "version = 2, version = 3",
        "oldest",
        "state",
        "state = \"Hall\"",
        "upgrade",
    ];
    let replicated =
        replicated.map(|it| diagnostics(&format!("{it}, replicated"), "trait Seats { fn book(&mut self); }"));
    let ordinary = ["version = 2, oldest = 3", "oldest = 1", "state = Hall"]
        .map(|options| diagnostics(options, "trait Seats: Send + Sync { async fn book(&self) -> RpcResult<()>; }"));
    let found = [&replicated[..], &ordinary[..]].concat();
    assert!(found.iter().all(|errors| errors.matches('\n').count() == 1), "{found:#?}");
    expect![[r#"
        versions begin at 1: write `version = 1`, or remove the option
        versions begin at 1: write `oldest = 1`, or remove the option
        `oldest` is 3, but `version` is only 2: lower `oldest`, or raise `version`
        `oldest` is 2, but `version` is only 1: lower `oldest`, or raise `version`
        `version` must be written `version = 2`
        `version` must be written `version = 2`
        `version` is set twice
        `oldest` must be written `oldest = 2`
        `state` must be written `state = Counters`, with the type of the state
        `state` must be written `state = Counters`, with the type of the state
        `#[service]` has no option `upgrade`: it belongs on a method: `#[rpc(upgrade)]`
        `version` is for replicated services: add `replicated`, or remove it
        `oldest` is for replicated services: add `replicated`, or remove it
        `state` is for replicated services: add `replicated`, or remove it
    "#]]
    .assert_eq(&found.concat());
}

#[test]
fn each_mistake_in_an_upgrade_method_is_one_error() {
    let of = |method: &str| {
        diagnostics("replicated, version = 2", &format!("trait Seats {{ fn book(&mut self); {method} }}"))
    };
    for signature in [
        "fn up(&self, to: u32)",
        "fn up(to: u32)",
        "fn up()",
        "fn up(&mut self)",
        "fn up(&mut self, to: u64)",
        "fn up(&mut self, from: u32, to: u32)",
        "fn up(&mut self, to: u32, cx: &ApplyContext)",
        "fn up(&mut self, cx: &mut ApplyContext, to: u32)",
        "fn up(&mut self, to: u32) -> bool",
        "fn up<T>(&mut self, to: u32)",
        "async fn up(&self, to: String) -> RpcResult<()>",
    ] {
        let expected = "an upgrade method must be written `fn up(&mut self, to: u32)` or \
            `fn up(&mut self, cx: &ApplyContext, to: u32)`\n";
        assert_eq!(of(&format!("#[rpc(upgrade)] {signature};")), expected, "{signature}");
    }
    let found = [
        of("#[rpc(upgrade, idempotent, retry = 2)] fn up(&mut self, to: u32);"),
        of("#[rpc(name = \"up\")] #[rpc(upgrade)] fn up(&mut self, to: u32);"),
        of("#[rpc(upgrade = 2)] fn up(&mut self, to: u32);"),
        of("#[rpc(upgrade, upgrade)] fn up(&mut self, to: u32);"),
        of("#[rpc(upgrade)] fn up(&mut self, #[rpc(default)] to: u32);"),
        of("#[rpc(upgrade)] fn two(&mut self, to: u32); #[rpc(upgrade)] fn three(&mut self, to: u32);"),
        diagnostics("replicated", "trait Seats { #[rpc(upgrade)] fn up(&mut self, to: u32); }"),
        diagnostics("", "trait Seats: Send + Sync { #[rpc(upgrade)] fn up(&mut self, to: u32); }"),
    ];
    assert!(found.iter().all(|errors| errors.matches('\n').count() == 1), "{found:#?}");
    expect![[r#"
        an upgrade method is not an RPC: remove `idempotent`
        an upgrade method is not an RPC: remove `name`
        `upgrade` must be written without a value
        `upgrade` is set twice
        the parameters of an upgrade method are not a message: remove this attribute
        `two` is already the upgrade method: keep one, and tell the versions apart by its parameter
        the service `Seats` has only an upgrade method: add a command or a query
        only a replicated service has versions: remove `upgrade`, or add `replicated` to `#[service]`
    "#]]
    .assert_eq(&found.concat());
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
            #[rpc(hedge = \"1x\", retry = 2)]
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
        `hedge` must be a number and a unit, such as "20ms", "2s" or "1m"
        `hedge` sends a second copy of a call, so the method must be `read_only`
        `retry` may execute a call twice, so the method must be `read_only` or `idempotent`
        an RPC argument must be owned: use `Vec<u8>` instead of `&[u8]`
        a parameter needs a plain name, as in `args: (String, &[u8])`
        an RPC reply must be owned: use `String` instead of `&str`
    "#]]
    .assert_eq(&found);
}

#[test]
fn each_mistake_in_the_effects_is_one_error() {
    let of = |methods: &str| {
        diagnostics("prefix = \"jobs\", replicated, events = Vec<u8>", &format!("trait Jobs {{ {methods} }}"))
    };
    let ordinary = |options: &str, option: &str| {
        let method = format!("#[rpc({option})] async fn late(&self) -> RpcResult<()>;");
        diagnostics(options, &format!("trait Jobs: Send + Sync {{ {method} }}"))
    };
    let right = "fn add(&mut self, cx: &JobsContext); #[rpc(upgrade)] fn up(&mut self, cx: &JobsContext, to: u32);";
    assert_eq!(of(right), "none");
    let found = [
        of("fn add(&mut self); #[rpc(timer)] fn late(&self);"),
        of("fn add(&mut self); #[rpc(timer)] fn late(&mut self) -> bool;"),
        of("fn add(&mut self); #[rpc(timer, timeout = \"2s\")] fn late(&mut self);"),
        of("fn add(&mut self); #[rpc(timer = 5)] fn late(&mut self);"),
        of("#[rpc(timer)] fn late(&mut self);"),
        of("#[rpc(live)] fn add(&mut self);"),
        of("fn open(&self, cx: &JobsContext) -> u64;"),
        of("fn events(&self) -> u64;"),
        of("#[rpc(live)] fn open(&self) -> u64; fn open_live(&self) -> u64;"),
        diagnostics("replicated, events", "trait Jobs { fn add(&mut self); }"),
        ordinary("events = u64", "read_only"),
        ordinary("", "timer"),
        ordinary("", "live"),
    ];
    assert!(found.iter().all(|errors| errors.matches('\n').count() == 1), "{found:#?}");
    expect![[r#"
        a timer runs as a command: take `&mut self`
        nobody waits for the reply of a timer: return nothing or `Result<(), E>`, and emit an event
        no client calls a timer: remove `timeout`
        `timer` must be written without a value
        no client can call the service `Jobs`: add a command or a query
        only a query can be followed: take `&self`, or remove `live`
        a query has no effects: take `&ApplyContext`
        the option `events` generates `events` for `jobs.events`: give this method another name
        the option `live` generates `open_live` for `jobs.open.live`: give this method another name
        `events` must be written `events = JobEvent`, with the type of the events
        `events` is for replicated services: add `replicated`, or remove it
        only a replicated service has timers: add `replicated` to `#[service]`
        only a replicated service has live queries: return `RpcResult<RpcStream<T>>` instead
    "#]]
    .assert_eq(&found.concat());
}

#[test]
fn a_mistake_in_a_task_is_one_sentence() {
    let of = |methods: &str| diagnostics("replicated", &format!("trait Shop {{ fn order(&mut self); {methods} }}"));
    let with_then =
        |then: &str| of(&format!("#[rpc(task, then = paid)] async fn pay(cents: u64) -> RpcResult<u8>; {then}"));
    let then = "fn paid(&mut self, cents: u64, outcome: RpcResult<u8>)";
    assert_eq!(with_then(&format!("{then} -> Result<(), ShopError>;")), "none");
    let found = [
        of("#[rpc(task)] fn pay() -> RpcResult<()>;"),
        of("#[rpc(task)] async fn pay(&mut self, cx: &ShopContext) -> RpcResult<()>;"),
        of("#[rpc(task)] async fn pay() -> RpcResult<()> { Ok(()) }"),
        of("#[rpc(task)] async fn pay() -> u64;"),
        of("#[rpc(task)] async fn pay() -> RpcResult<RpcStream<u64>>;"),
        of("#[rpc(task)] async fn pay(cents: RpcStream<u64>) -> RpcResult<()>;"),
        of("#[rpc(task, retry = 3)] async fn pay() -> RpcResult<()>;"),
        of("#[rpc(task, attempts = 0)] async fn pay() -> RpcResult<()>;"),
        of("#[rpc(task, then = \"order\")] async fn pay() -> RpcResult<()>;"),
        of("#[rpc(attempts = 3)] fn pay(&mut self);"),
        of("#[rpc(task, then = paid)] async fn pay(outcome: u8) -> RpcResult<()>; fn paid(&mut self, a: u8, b: u8);"),
        with_then(""),
        with_then("fn paid(&mut self, outcome: RpcResult<u8>);"),
        with_then("fn paid(&self, cents: u64, outcome: RpcResult<u8>);"),
        with_then("fn paid(&mut self, #[rpc(default)] cents: u64, outcome: RpcResult<u8>);"),
        with_then(&format!("{then} -> bool;")),
        with_then(&format!("#[rpc(timer)] {then};")),
        with_then(&format!("#[rpc(idempotent)] {then};")),
        diagnostics("replicated", "trait Shop { #[rpc(task)] async fn pay() -> RpcResult<()>; }"),
        diagnostics("", "trait Shop: Send + Sync { #[rpc(task)] async fn pay() -> RpcResult<()>; }"),
    ];
    assert!(found.iter().all(|errors| errors.matches('\n').count() == 1), "{found:#?}");
    expect![[r#"
        a task waits for outside work: write `async fn pay`
        a task runs outside the state, and has neither `self` nor a context: pass it what it needs
        a task has no body here: implement it in the generated trait that ends in `Tasks`
        an RPC can always fail: return `RpcResult<u64>` instead of `u64`
        a task has one outcome, and cannot return a stream
        the arguments of a task are stored, and cannot be a stream: take a `Vec`
        a task has no option `retry`: write `attempts = 8`
        with `attempts = 0` the task would never run: write at least 1
        `then` must be written `then = charged`, with the name of a method of the trait
        `attempts` is for tasks: add `task`, or remove it
        the `then` method gets the result under this name: choose another
        the trait has no method `paid`: add `fn paid(&mut self, cents: u64, outcome: RpcResult<u8>)`
        a `then` method takes the parameters of its task, and then its result: `fn paid(&mut self, cents: u64, outcome: RpcResult<u8>)`
        a `then` method runs as a command: take `&mut self`
        a `then` method has the options of its task's parameters: remove this
        nobody waits for the reply of a `then` method: return nothing or `Result<(), E>`, and emit an event
        `paid` is a task, a timer or the `then` of another task: add a method for this
        no client calls a `then` method: remove `idempotent`
        no client can call the service `Shop`: add a command or a query
        only a replicated service has tasks: add `replicated` to `#[service]`
    "#]].assert_eq(&found.concat());
}

#[test]
fn keep_keys_alone_reaches_the_descriptor() {
    let [attribute, item] = [r#"replicated, keep_keys = "2d""#, "trait Jobs { fn add(&mut self); }"];
    let expansion = codegen::pretty(&codegen::expand(attribute.parse().unwrap(), item.parse().unwrap()));
    assert!(expansion.contains("keep_keys: ::core::time::Duration::from_secs(172800u64)"), "{expansion}");
}

#[test]
fn mistakes_in_the_options_for_keys_and_files() {
    let of = |options: &str| diagnostics(&format!("replicated, {options}"), "trait Jobs { fn add(&mut self); }");
    let right = r#"go_package = "a.io/b-c;b", java_package = "io._1a", csharp_namespace = "A.B", grpc = "a""#;
    assert_eq!(of(right), "none");
    let found = [
        of(r#"keep_keys = "500ms""#),
        of("keep_keys = 60"),
        diagnostics(r#"keep_keys = "1h""#, "trait Jobs: Send + Sync { async fn add(&self) -> RpcResult<()>; }"),
        of(r#"go_package = "a/b""#),
        of(r#"grpc = "a", go_package = "jobs""#),
        of(r#"grpc = "a", go_package = "a/b;""#),
        of(r#"grpc = "a", java_package = "com..jobs""#),
        of(r#"grpc = "a", csharp_namespace = "A\"""#),
    ];
    expect![[r#"
        `keep_keys` must be a whole number of `s`, `m`, `h` or `d` from "1s" to "3650d", not "500ms"
        `keep_keys` must be written `keep_keys = "1h"`
        `keep_keys` is for replicated services: add `replicated`, or remove it
        `go_package` is for gRPC: add `grpc = "shop.v1"`, or remove it
        `go_package` must be written `go_package = "example.com/shop/v1"` or `go_package = "example.com/shop/v1;shopv1"`
        `go_package` must be written `go_package = "example.com/shop/v1"` or `go_package = "example.com/shop/v1;shopv1"`
        `java_package` must be written `java_package = "com.example.shop.v1"`
        `csharp_namespace` must be written `csharp_namespace = "Example.Shop.V1"`
    "#]]
    .assert_eq(&found.concat());
}

#[test]
fn mistakes_with_rename_all() {
    let item = "trait Kv: Send + Sync { async fn get(&self, line_2: u8, line2: u8) -> RpcResult<()>; }";
    let found =
        ["rename_all", r#"rename_all = "camel""#, r#"rename_all = "camelCase""#].map(|it| diagnostics(it, item));
    expect![[r#"
        `rename_all` must be written `rename_all = "camelCase"`
        `rename_all` must be one of "camelCase", "PascalCase", "snake_case", "SCREAMING_SNAKE_CASE", "kebab-case", "SCREAMING-KEBAB-CASE", "lowercase", "UPPERCASE", not "camel"
        `line_2` has the wire name `line2` too: choose another with `#[rpc(name = "..")]`
    "#]].assert_eq(&found.concat());
}
