//! A caller that has filled its room for idempotency keys keeps no other caller from working.

use serde_json::{Value, json};

use crate::common::burst::{MEMORY_BYTES, assert_all_run};
use crate::common::credentials::Credentials;
use crate::common::machines::{Machines, PATIENCE, Program};
use crate::common::process::traitwire;
use crate::common::wait::{promised, until};

/// Keys and the sizes of their values. Replies of each size fill what the larger ones have left.
const VALUES: [(&str, usize); 4] = [("huge", 1_000_000), ("large", 50_000), ("medium", 2_000), ("small", 10)];

/// This many replies of one size are more than there is room for.
const READS_MAX: usize = 64;

struct Caller {
    http: reqwest::Client,
    token: String,
}

impl Caller {
    async fn new(credentials: &Credentials, name: &str, permission: &str) -> Self {
        Self {
            http: credentials.tls(None).http_client(),
            token: credentials.token(&["add", name, permission, ""]).await,
        }
    }

    /// One attempt. The error is the body of the response.
    async fn call(&self, url: &str, method: &str, key: Option<String>, arguments: Value) -> Result<Value, Value> {
        let mut request = self.http.post(format!("{url}/{method}")).bearer_auth(&self.token).json(&arguments);
        if let Some(key) = key {
            request = request.header("idempotency-key", key);
        }
        let request = request.header("connect-timeout-ms", PATIENCE.as_millis().to_string());
        let response = request.timeout(2 * PATIENCE).send().await.unwrap();
        let is_success = response.status().is_success();
        let body = response.json().await.unwrap();
        if is_success { Ok(body) } else { Err(body) }
    }
}

/// A caller with this permission reads with keys, and adds `more` to each transaction. Returns whether it was refused.
async fn others_work_beside(permission: &str, more: &[Value]) -> bool {
    let credentials = Credentials::create(3).await;
    let greedy = Caller::new(&credentials, "greedy", permission).await;
    let other = Caller::new(&credentials, "other", "--write").await;
    let mut machines = Machines::with_program(3, Program::Small(traitwire(), MEMORY_BYTES)).await.with_certificates();
    machines.start_together(&[1, 2, 3], |id| credentials.arguments(id)).await;
    let urls = machines.urls();
    for ((key, bytes), url) in VALUES.into_iter().zip(urls.iter().cycle()) {
        let put = json!({ "key": key, "value": "v".repeat(bytes), "version": 0 });
        until(PATIENCE, "a keyed put", async || other.call(url, "put", Some(key.to_owned()), put.clone()).await.ok())
            .await;
    }
    let lease = other.call(&urls[0], "lease.grant", None, json!({ "ttl_ms": 600_000 })).await.unwrap()["lease"].clone();

    let read = |key: &str| json!({ "then": ([&[json!({ "get": { "key": key } })], more].concat()) });
    let mut is_refused = false;
    for (key, _) in VALUES {
        for number in 0..READS_MAX {
            let Err(error) = greedy.call(&urls[0], "txn", Some(format!("{key}-{number}")), read(key)).await else {
                continue;
            };
            assert!(error["code"] == "resource_exhausted" && error["details"][0]["executed"] == "no", "{error}");
            promised!(is_refused || number >= 2, "read {number} is already refused: {error}");
            is_refused = true;
            break;
        }
    }

    for (round, url) in urls.iter().cycle().take(12).enumerate() {
        for has_key in [true, false] {
            let name = format!("{round}-{has_key}");
            for (method, arguments) in [
                ("put", json!({ "key": name, "value": "v", "version": 0 })),
                ("lease.renew", json!({ "lease": lease })),
                ("delete", json!({ "key": name, "version": 1 })),
            ] {
                let reply = other.call(url, method, has_key.then(|| format!("{method}-{name}")), arguments).await;
                promised!(reply.as_ref().is_ok_and(|it| it["err"].is_null()), "`{method}` {name}: {reply:?}");
            }
        }
        let reply = greedy.call(url, "txn", None, read("small")).await;
        promised!(reply.is_ok(), "a call without a key fails: {reply:?}");
    }
    assert_all_run(&mut machines);
    is_refused
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: fills the room for keys"]
async fn a_reader_cannot_block_the_keys_of_others() {
    others_work_beside("--read", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: fills the room for keys"]
async fn a_writer_that_has_filled_its_keys_is_refused_alone() {
    let is_refused = others_work_beside("--write", &[json!({ "put": { "key": "read", "value": "" } })]).await;
    assert!(is_refused, "the keys were never full");
}
