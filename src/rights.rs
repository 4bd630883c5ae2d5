//! What a caller with limited permissions may do with keys.
//!
//! [`Rights::check`] is the one place that decides. It runs each call on a state that only notes which keys the call
//! reads and changes. So the arguments are read by the same code as in the store, also inside transactions and
//! submitted commands. A test finds a method without notes. Before a put enters the log, a node that has applied the
//! grant of its lease checks who owns that lease.

mod needs;

use serde::{Deserialize, Serialize};
use traitwire::log::Excerpt;
use traitwire::{Bytes, Call, Code, RpcError, RpcResult};

use self::needs::{Access, Needs, needs};
use crate::services::kv::{KeyRange, no_lease};
use crate::watch::{ReadState, catch_up, look, reaches};

/// A transaction becomes an entry of the log even if it only reads. This bounds those of a caller without `write`.
const READER_COMMAND_BYTES_MAX: usize = 256 << 10;

/// The keys that a caller may read and change, by prefix. An empty prefix stands for all keys.
///
/// ```
/// use traitwire::Call;
/// use traitwire_kv::kv_single::server::SingleKvServer;
/// use traitwire_kv::rights::Rights;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let rights = Rights { read: vec!["config/".to_owned()], write: vec!["orders/".to_owned()] };
/// let store = SingleKvServer::new();
/// let read = |key: &str| Call::new("get", format!(r#"{{"key":"{key}"}}"#));
/// assert!(rights.check("ada", &read("config/port"), &store).await.is_ok());
/// assert!(rights.check("ada", &read("secrets/key"), &store).await.is_err());
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rights {
    /// The keys that it may read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub read: Vec<String>,
    /// The keys that it may change, and read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub write: Vec<String>,
}

impl Rights {
    /// Checks a call of the caller `name`, and returns the arguments with which it may go on: a caller that may not
    /// change all keys can use only its own leases. `node` knows their owners.
    ///
    /// # Errors
    /// [`Code::PermissionDenied`] if the call needs other keys, whether or not they exist. An error of the arguments is
    /// the one that the store would return. The lease of another caller is reported like one that does not exist.
    pub async fn check(&self, name: &str, call: &Call, node: &dyn ReadState) -> RpcResult<Bytes> {
        let denied = |what: &str| {
            let message = format!("`{}` may not {what}", Excerpt(name));
            Err(RpcError::new(Code::PermissionDenied, message).not_executed())
        };
        if self.read.is_empty() && self.write.is_empty() {
            return denied("call anything: its token has neither `read` nor `write`");
        }
        // The empty prefix lets a caller change all keys, so it could remove those of any lease anyway. It may do what
        // a client with a certificate may.
        if self.write.iter().any(String::is_empty) {
            return Ok(call.arguments.clone());
        }
        if self.write.is_empty() && !call.is_read_only() && call.arguments.len() > READER_COMMAND_BYTES_MAX {
            return denied(&format!("send commands of more than {READER_COMMAND_BYTES_MAX} bytes: it may only read"));
        }
        // The futures are boxed, or every call would keep room for them until its reply.
        let Needs { keys, arguments, is_known } = Box::pin(needs(name, call)).await?;
        // A method that is not meant for clients has unknown needs, so it is refused.
        if !is_known {
            return denied(&format!("call `{}`", Excerpt(&call.method)));
        }
        // Each access needs a matching prefix. Some also depend on a lease, which only the node knows.
        for (access, range) in &keys {
            if !self.allow(*access, range) {
                return denied(&self.denied_action(*access, range));
            }
            if let Access::Attach(lease) = *access
                && !Box::pin(may_attach(node, name, lease)).await?
            {
                return Err(no_lease(lease));
            }
            if let Access::Revoke(lease) = *access
                && !Box::pin(self.may_revoke(node, name, lease)).await?
            {
                return denied(&format!("revoke lease {lease}, which has keys that it may not change"));
            }
        }
        Ok(arguments)
    }

    /// Whether the caller may change all keys of its lease. It may have lost that permission since it wrote them. This
    /// first waits until the node is up to date, and fails if the node cannot confirm that.
    async fn may_revoke(&self, node: &dyn ReadState, name: &str, lease: u64) -> RpcResult<bool> {
        catch_up(node).await?;
        let may_change = |key: &str| self.write.iter().any(|prefix| key.starts_with(prefix));
        // The store itself refuses the lease of another caller, as one that does not exist.
        look(node, |_, state| !state.is_lease_of(lease, name) || state.keys_of(lease).all(may_change))
    }

    /// Whether one of the caller's prefixes permits this access to all keys of a range. A prefix for writing permits
    /// reading too. For a lease the range does not matter: any prefix for writing suffices.
    fn allow(&self, access: Access, range: &KeyRange) -> bool {
        let is_covered_by = |prefixes: &[String]| prefixes.iter().any(|prefix| is_within(range, prefix));
        match access {
            Access::Read => is_covered_by(&self.read) || is_covered_by(&self.write),
            Access::Write => is_covered_by(&self.write),
            Access::Lease | Access::Attach(_) | Access::Revoke(_) => !self.write.is_empty(),
        }
    }

    /// Completes the sentence "the caller may not ..." for an access that is not allowed.
    fn denied_action(&self, access: Access, range: &KeyRange) -> String {
        match access {
            Access::Read => format!("read {}{}", described(range), hint(self.read.iter().chain(&self.write))),
            Access::Write => format!("change {}{}", described(range), hint(self.write.iter())),
            Access::Lease | Access::Attach(_) | Access::Revoke(_) => {
                "use leases, because it may not change any key".to_owned()
            }
        }
    }
}

/// Whether a put of the caller `name` may name a lease: only if the lease exists and belongs to that caller.
///
/// The store would refuse a missing lease too, but only in the branch that a transaction takes. If this refused only
/// the leases of others, a caller could find out from the other branch which ones exist.
///
/// The id of a lease is the revision of its grant, and its owner never changes. So this waits until the node has
/// reached that revision, and the answer still holds when the put is applied.
async fn may_attach(node: &dyn ReadState, name: &str, lease: u64) -> RpcResult<bool> {
    let mut is_allowed = false;
    if reaches(node, lease).await? {
        node.read(&mut |_, state| is_allowed = state.is_lease_of(lease, name));
    }
    Ok(is_allowed)
}

/// Whether all keys of a range begin with `prefix`.
fn is_within(range: &KeyRange, prefix: &str) -> bool {
    if prefix.is_empty() {
        return true;
    }
    match range {
        KeyRange { prefix: Some(own), .. } => own.starts_with(prefix),
        // Every key from `orders/` up to `orders/` followed by the greatest character begins with `orders/`.
        KeyRange { prefix: None, start: Some(start), end: Some(end) } => {
            start.starts_with(prefix) && *end <= format!("{prefix}{}", char::MAX)
        }
        KeyRange { prefix: None, .. } => false,
    }
}

/// Tells a caller where it may work instead.
fn hint<'a>(prefixes: impl Iterator<Item = &'a String>) -> String {
    const PREFIXES_SHOWN_MAX: usize = 8;
    let shown: Vec<_> = prefixes.take(PREFIXES_SHOWN_MAX).map(|prefix| format!("`{}`", Excerpt(prefix))).collect();
    if shown.is_empty() { String::new() } else { format!(": use the prefix {}", shown.join(" or ")) }
}

/// A range as an error message names it.
fn described(range: &KeyRange) -> String {
    match range {
        KeyRange { prefix: Some(prefix), .. } if !prefix.is_empty() => format!("`{}`", Excerpt(prefix)),
        KeyRange { start: Some(start), .. } => format!("the keys from `{}`", Excerpt(start)),
        KeyRange { .. } => "all keys".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use traitwire::Server as _;

    use super::*;
    use crate::kv_single::server::SingleKvServer;

    async fn check(rights: &Rights, method: &'static str, arguments: &Value) -> RpcResult<Value> {
        let allowed = rights.check("ada", &Call::new(method, arguments.to_string()), &SingleKvServer::new()).await?;
        Ok(serde_json::from_slice(&allowed).unwrap())
    }

    fn rights() -> Rights {
        Rights { read: vec!["a/".to_owned(), "é".to_owned()], write: vec!["b/".to_owned()] }
    }

    fn txn(conditions: Value, then: Value, otherwise: Value) -> Value {
        json!({ "if": conditions, "then": then, "else": otherwise })
    }

    fn batch(commands: &[Value]) -> Value {
        let commands = (1..).zip(commands).map(|(number, command)| json!({ "number": number, "command": command }));
        json!({ "session": 1, "answered_below": 1, "commands": commands.collect::<Value>() })
    }

    /// A method with a default body compiles without its notes, and any token could then call it.
    #[tokio::test]
    async fn every_method_of_the_store_notes_what_it_needs() {
        for method in crate::services::kv::KV_SERVICE.methods {
            let mut generator = schemars::SchemaGenerator::default();
            let mut schema = (method.arguments)(&mut generator).to_value();
            schema["$defs"] = generator.take_definitions(true).into();
            let mut arguments = traitwire_schema::example(&schema);
            if method.name == "txn" {
                arguments = txn(json!([]), json!([{ "put": { "key": "a", "value": "" } }]), json!([]));
            }
            let needed = needs("ada", &Call::new(method.name, arguments.to_string())).await.unwrap();
            let is_noted = |(access, _): &(Access, KeyRange)| method.is_read_only() || *access != Access::Read;
            assert!(needed.keys.iter().any(is_noted), "implement `{}` for `Notes`", method.name);
        }
    }

    #[tokio::test]
    async fn a_batch_needs_the_keys_of_all_its_items() {
        for forbidden in 0..4 {
            let keys = [0, 1, 2].map(|place| if place == forbidden { "c/1" } else { "b/1" });
            let puts = batch(&keys.map(|key| json!({ "put": { "key": key, "value": "", "version": 0 } })));
            let gets = json!({ "questions": keys.map(|key| json!({ "get": { "key": key } })) });
            for (method, arguments) in [("rsm.submit_batch", puts), ("rsm.query_batch", gets)] {
                let checked = check(&rights(), method, &arguments).await.map_err(|error| error.code());
                assert_eq!(checked, if forbidden < keys.len() { Err(Code::PermissionDenied) } else { Ok(arguments) });
            }
        }
    }

    #[tokio::test]
    async fn keys_count_wherever_a_call_names_them() {
        let put = |key: &str| json!({ "put": { "key": key, "value": "1" } });
        let get = |key: &str| json!({ "get": { "key": key } });
        let fenced =
            |lock: &str| json!({ "key": "b/1", "value": "", "version": 0, "fence": { "lock": lock, "token": 1 } });
        let submit = |command: Value| json!({ "command": command });
        let cases = [
            ("get", json!({ "key": "a/1" }), true),
            ("get", json!({ "key": "b/1" }), true),
            ("get", json!("a/1"), true),
            ("get", json!("c/1"), false),
            ("get", json!({ "key": "a" }), false),
            ("put", json!({ "key": "b/1", "value": "", "version": 0 }), true),
            ("put", json!({ "key": "a/1", "value": "", "version": 0 }), false),
            ("put", fenced("a/lock"), true),
            ("put", fenced("c/lock"), false),
            ("delete", json!({ "key": "a/1", "version": 1 }), false),
            ("range", json!({ "prefix": "a/1" }), true),
            ("range", json!({ "prefix": "a" }), false),
            ("range", json!({}), false),
            ("range", json!({ "start": "a/1", "end": "a/5" }), true),
            ("range", json!({ "start": "a/", "end": "a0" }), false),
            ("range", json!({ "start": "a/1" }), false),
            ("range", json!({ "start": "é1", "end": "éz" }), true),
            ("txn", txn(json!([]), json!([put("b/1")]), json!([get("a/1")])), true),
            ("txn", txn(json!([]), json!([]), json!([put("a/1")])), false),
            ("txn", txn(json!([{ "key": "c/1", "version": 1 }]), json!([]), json!([])), false),
            ("txn", json!({ "fence": { "lock": "a/lock", "token": 1 } }), true),
            ("txn", json!({ "fence": { "lock": "c/lock", "token": 1 } }), false),
            ("txn", json!({ "if": [{ "key": "a/1", "fence": { "lock": "c/lock", "token": 1 } }] }), false),
            ("rsm.submit", submit(json!({ "put": { "key": "b/1", "value": "", "version": 0 } })), true),
            ("rsm.submit", submit(json!({ "put": { "key": "a/1", "value": "", "version": 0 } })), false),
            ("rsm.submit", submit(json!({ "txn": txn(json!([]), json!([put("c/1")]), json!([])) })), false),
            ("rsm.query", json!({ "question": { "get": { "key": "a/1" } } }), true),
            ("rsm.query", json!({ "question": { "range": { "prefix": "" } } }), false),
            ("lease.list", json!({}), false),
            ("member.list", json!({}), true),
            ("rsm.open_session", json!({}), true),
            ("backup.read", json!({}), false),
            ("member.remove", json!({ "id": 1 }), false),
            ("a_new_method", json!({}), false),
        ];
        for (method, arguments, allowed) in cases {
            match check(&rights(), method, &arguments).await {
                Ok(same) => assert!(allowed && same == arguments, "{method} {arguments}"),
                Err(error) => assert_eq!((error.code(), allowed), (Code::PermissionDenied, false), "{method} {error}"),
            }
            let all = Rights { read: Vec::new(), write: vec![String::new()] };
            assert_eq!(check(&all, method, &arguments).await, Ok(arguments.clone()), "{method} {arguments}");
            let refused = check(&Rights::default(), method, &arguments).await.unwrap_err();
            assert_eq!(refused.code(), Code::PermissionDenied, "{method} {arguments}");
        }
    }

    /// Otherwise a caller could remove the keys of others by ending their leases.
    #[tokio::test]
    async fn leases_belong_to_their_callers() {
        for (method, arguments) in [
            ("lease.grant", json!({ "ttl_ms": 500 })),
            ("lease.renew", json!({ "lease": 7 })),
            ("lease.revoke", json!({ "lease": 7, "owner": "grace" })),
        ] {
            let mut owned = arguments.clone();
            owned["owner"] = json!("ada");
            assert_eq!(check(&rights(), method, &arguments).await, Ok(owned.clone()));
            let submitted = |arguments: &Value| json!({ "command": { method: arguments } });
            assert_eq!(check(&rights(), "rsm.submit", &submitted(&arguments)).await, Ok(submitted(&owned)));
            let delete = || json!({ "delete": { "key": "b/1", "version": 1 } });
            let batched = |arguments: &Value| batch(&[delete(), json!({ method: arguments }), delete()]);
            assert_eq!(check(&rights(), "rsm.submit_batch", &batched(&arguments)).await, Ok(batched(&owned)));
            let reader = Rights { read: vec![String::new()], write: Vec::new() };
            assert_eq!(check(&reader, method, &arguments).await.unwrap_err().code(), Code::PermissionDenied);
        }
    }

    #[tokio::test]
    async fn a_put_names_only_leases_of_its_caller() {
        let store = SingleKvServer::new();
        let mut leases = Vec::new();
        for (owner, is_allowed) in [(Some("ada"), true), (Some("grace"), false), (None, false)] {
            let grant = json!({ "ttl_ms": 600_000, "owner": owner });
            let granted = store.try_dispatch("lease.grant", grant.to_string().into()).await.unwrap();
            let granted: Value = serde_json::from_slice(&granted).unwrap();
            leases.push((granted["lease"].as_u64().unwrap(), is_allowed));
        }
        // Anybody may get the next lease before the put is applied. The first one has ended long ago.
        leases.extend([(store.revision() + 1, false), (1, false)]);
        for (lease, is_allowed) in leases {
            let put = json!({ "key": "b/1", "value": "", "version": 0, "lease": lease });
            let operation = json!({ "put": { "key": "b/1", "value": "", "lease": lease } });
            for (method, arguments) in [
                ("put", put.clone()),
                ("rsm.submit", json!({ "command": { "put": put } })),
                ("rsm.submit_batch", batch(&[json!({ "put": put })])),
                ("txn", txn(json!([]), json!([]), json!([operation]))),
            ] {
                let checked = rights().check("ada", &Call::new(method, arguments.to_string()), &store).await;
                let expected = (!is_allowed).then(|| no_lease(lease));
                assert_eq!(checked.err(), expected, "{method} {arguments}");
            }
        }
    }

    #[tokio::test]
    async fn a_lease_is_revoked_only_with_the_right_to_all_its_keys() {
        let store = SingleKvServer::new();
        let call = async |method, arguments: Value| {
            let reply = store.try_dispatch(method, arguments.to_string().into()).await.unwrap();
            serde_json::from_slice::<Value>(&reply).unwrap()
        };
        let lease = call("lease.grant", json!({ "ttl_ms": 600_000, "owner": "ada" })).await["lease"].clone();
        let revoke = json!({ "lease": lease });
        for (key, refusal) in [("b/1", None), ("a/1", Some(Code::PermissionDenied))] {
            call("put", json!({ "key": key, "value": "", "version": 0, "lease": lease })).await;
            let batched = batch(&[json!({ "lease.revoke": revoke })]);
            for (method, arguments) in [("lease.revoke", &revoke), ("rsm.submit_batch", &batched)] {
                let checked = rights().check("ada", &Call::new(method, arguments.to_string()), &store).await;
                assert_eq!(checked.err().map(|error| error.code()), refusal, "{method} with {key}");
            }
        }
        let other = rights().check("grace", &Call::new("lease.revoke", revoke.to_string()), &store).await;
        assert!(other.is_ok(), "a refusal would show that the lease exists");
    }

    #[tokio::test]
    async fn a_reader_puts_nothing_large_into_the_log() {
        let reader = Rights { read: vec!["a/".to_owned()], write: Vec::new() };
        let store = SingleKvServer::new();
        let read = txn(json!([]), json!([{ "get": { "key": "a/1" } }]), json!([]));
        for (padding, refusal) in [(0, None), (READER_COMMAND_BYTES_MAX, Some(Code::PermissionDenied))] {
            let padded = format!("{}{read}", " ".repeat(padding));
            let submitted = format!(r#"{{"command":{{"txn":{padded}}}}}"#);
            for call in [Call::new("txn", padded), Call::new("rsm.submit", submitted)] {
                assert_eq!(reader.check("ada", &call, &store).await.err().map(|error| error.code()), refusal);
            }
        }
    }

    #[tokio::test]
    async fn wrong_arguments_are_reported_as_by_the_store() {
        for (method, arguments) in [
            ("get", json!({ "kye": "a/1" })),
            ("range", json!({ "prefix": "a/", "start": "c" })),
            ("rsm.submit", json!({ "command": { "put": {} } })),
            ("rsm.submit", json!({ "command": { "get": { "key": "a/1" } } })),
            ("rsm.submit", json!({ "command": { "unheard_of": {} } })),
        ] {
            let error = check(&rights(), method, &arguments).await.unwrap_err();
            assert_ne!(error.code(), Code::PermissionDenied, "{method} {arguments}: {error}");
        }
    }
}
