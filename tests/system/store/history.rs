//! The store runs the commands of its released versions as they did.

use traitwire_kv::services::kv::{Fence, KvCalls, KvStub};
use traitwire_kv::state::KvState;
use traitwire_raft::replicated::assert_history_holds;

/// Every command, with each of its outcomes. Commands are a second apart, and the first has revision 1.
async fn use_every_rule(kv: KvStub) {
    let lease = kv.grant_lease(20_000, Some("ada".to_owned())).await.unwrap().lease;
    let brief = kv.grant_lease(2_500, None).await.unwrap().lease;
    kv.put("lock", "held", 0, Some(lease), None).await.unwrap();
    let fence = |token| Some(Fence { lock: "lock".to_owned(), token });
    for (key, version, lease, fence) in [
        ("brief", 0, Some(brief), None),
        ("colour", 0, None, fence(3)),
        ("colour", 1, None, None),
        ("colour", 1, None, None),
        ("absent", 1, None, None),
        ("colour", 2, None, fence(9)),
        ("colour", 2, Some(brief), None),
    ] {
        // The history records the outcome, whatever it is.
        let _ = kv.put(key, "blue \"ü\"", version, lease, fence).await;
    }
    for conditions in [r#"{"key":"colour","version":2}"#, r#"{"key":"lock","absent":true}"#] {
        let then = r#"{"put":{"key":"a","value":"1"}},{"get":{"key":"colour"}}"#;
        let txn = format!(r#"{{"if":[{conditions}],"then":[{then}],"else":[{{"delete":{{"key":"a"}}}}]}}"#);
        kv.txn(serde_json::from_str(&txn).unwrap()).await.unwrap();
    }
    for (key, version) in [("colour", 1), ("absent", 1), ("colour", 2)] {
        kv.delete(key, version, None).await.unwrap();
    }
    for owner in ["bob", "ada"].map(|owner| Some(owner.to_owned())) {
        // The history records the outcome, whatever it is.
        let _ = kv.renew_lease(lease, owner.clone()).await;
        kv.revoke_lease(lease, owner).await.unwrap();
    }
    kv.grant_lease(500, None).await.unwrap();
    kv.expire_leases().await.unwrap();
    let last = kv.grant_lease(60_000, Some("cy".to_owned())).await.unwrap().lease;
    kv.put("kept", "in the snapshot", 0, Some(last), None).await.unwrap();
}

#[test]
fn the_history_holds() {
    let calls = async |client| use_every_rule(KvStub::new(client)).await;
    assert_history_holds::<KvCalls<KvState>>("tests/history/store", KvState::default, calls);
}
