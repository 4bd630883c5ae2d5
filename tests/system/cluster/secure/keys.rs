//! Idempotency keys belong to the name of a caller. Only admins learn who holds them, and only they can drop them.

use serde_json::{Value, json};
use traitwire::{CallOptions, Code};

use super::Secured;
use crate::common::exit;
use crate::common::wait::{PATIENCE, until};

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_sees_the_holders_of_keys_and_drops_those_of_one() {
    let secured = Secured::start().await;
    secured.credentials.cert(&["client", "ada"]).await;
    secured.credentials.cert(&["client", "bob"]).await;
    secured.credentials.cert(&["client", "grace", "--admin"]).await;
    let grant = async |name: &str, key: &str| {
        let rpc = secured.rpc(name).with(CallOptions::new().idempotency_key(key));
        let arguments = json!({ "ttl_ms": 600_000 });
        until(PATIENCE, "a lease", async || rpc.try_call::<_, Value>("lease.grant", &arguments).await.ok()).await
    };
    let of_ada = grant("ada", "a").await;
    let _ = grant("ada", "b").await;
    let of_bob = grant("bob", "a").await;
    let status_with = async |name: &str, more: &[&str], text: &str| {
        let arguments = [&["status", "--timeout", "20"], more].concat();
        until(PATIENCE, text, async || Some(secured.run(name, &arguments).await.1).filter(|it| it.contains(text))).await
    };
    let shown = status_with("grace", &[], "idempotency keys of \"bob\": 1 in").await;
    assert!(shown.contains("idempotency keys: 3 in") && shown.contains("keys of \"ada\": 2 in"), "{shown}");
    status_with("grace", &["--json"], r#""caller":"ada""#).await;
    assert!(!status_with("bob", &[], "idempotency keys: 3 in").await.contains("\"ada\""));
    assert!(!status_with("bob", &["--json"], "limit_bytes").await.contains("\"ada\""));

    let (code, refused) = secured.run("bob", &["debug", "keys", "drop", "ada"]).await;
    assert!(code == Some(exit::FAILED) && refused.ends_with("only admins may\n"), "{refused}");
    let refused = secured.rpc("bob").try_call::<_, ()>("backup.state.timers", &json!({})).await.unwrap_err();
    assert!(refused.message().ends_with("only admins may, and viewers"), "{refused}");
    for unclear in [&["debug", "keys", "drop"][..], &["debug", "keys", "drop", "ada", "--anonymous"]] {
        assert_eq!(secured.run("grace", unclear).await.0, Some(exit::USAGE));
    }
    let unclear = secured.rpc("grace").try_call::<_, ()>("rsm.drop_keys", &json!({})).await;
    assert_eq!(unclear.unwrap_err().code(), Code::InvalidArgument);
    for nobody in ["--anonymous", "adda"] {
        let (code, said) = secured.run("grace", &["debug", "keys", "drop", nobody]).await;
        assert!(code == Some(exit::SUCCESS) && said.contains("had no keys"), "{said}");
    }
    assert_eq!(grant("ada", "a").await, of_ada);

    let (code, warning) = secured.run("grace", &["debug", "keys", "drop", "ada"]).await;
    assert!(
        code == Some(exit::SUCCESS) && warning.contains("keys dropped: 2,") && warning.contains("will run again"),
        "{warning}"
    );
    assert_ne!(grant("ada", "a").await, of_ada);
    assert_eq!(grant("bob", "a").await, of_bob);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_keeps_its_keys_through_the_rotation_of_its_token() {
    let secured = Secured::start().await;
    let try_grant = async |token: &str| {
        let rpc = secured.rpc_with_token(1, token).with(CallOptions::new().idempotency_key("order-17"));
        rpc.try_call::<_, Value>("lease.grant", &json!({ "ttl_ms": 600_000 })).await
    };
    let grant = async |token: &str| until(PATIENCE, "a lease", async || try_grant(token).await.ok()).await;
    let file = secured.credentials.file("tokens.json");
    let refusal = async |arguments: &[&str]| {
        let (code, said) =
            secured.run("", &[&["token"], arguments, &["--file", file.to_str().unwrap()]].concat()).await;
        assert_eq!(code, Some(exit::FAILED), "{said}");
        said
    };
    let old = secured.add_token("shop", &["--command"]).await;
    let lease = grant(&old).await;
    for end in ["--new", "--old"] {
        let new = secured.credentials.token(&["rotate", "shop"]).await;
        assert_eq!((&grant(&new).await, &grant(&old).await), (&lease, &lease));
        assert!(refusal(&["rotate", "shop"]).await.contains("has two tokens"));

        secured.credentials.token(&["remove", "shop", end]).await;
        assert!(refusal(&["remove", "shop", end]).await.contains("only one token"));
        let [removed, kept] = if end == "--new" { [&new, &old] } else { [&old, &new] };
        let is_refused = async || try_grant(removed).await.err().filter(|error| error.code() == Code::Unauthenticated);
        until(PATIENCE, "a refusal", is_refused).await;
        assert_eq!(grant(kept).await, lease);
    }
}
