//! Binds an idempotency key to its command, so that a retry can be told from another command with the same key.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use serde_json::value::RawValue;
use traitwire::{CallContext, RpcResult, ServiceDescriptor};

use super::fingerprint::Fingerprinter;
use super::key_field;
use super::key_header::KeyHeader;
use crate::services::rsm::{CommandKey, ReplyErr};

/// Returns the arguments of a method as it receives them, unless they have that form already.
type Received = fn(method: &str, arguments: &str) -> Option<String>;

/// What services say about the keys of their commands.
pub(crate) struct KeyRules {
    services: fn() -> Vec<&'static ServiceDescriptor>,
    received: Received,
    /// The rule of each command. They need the schemas of all commands, so they are made when the first key arrives.
    commands: OnceLock<BTreeMap<&'static str, CommandRule>>,
}

/// How the keys of one command are treated.
struct CommandRule {
    lifetime_max_s: u64,
    fingerprinter: Fingerprinter,
    /// Whether a field such as `idempotency_key` is an argument of the method itself.
    reads_key_field: bool,
}

/// A key with the fingerprint (a hash) of its command.
pub(crate) struct BoundKey {
    pub(crate) key: CommandKey,
    /// That of all that the caller has sent, under which release 0.1.3 has stored keys. Mostly both are the same.
    other_fingerprint: u64,
}

impl KeyRules {
    pub(crate) fn new(services: fn() -> Vec<&'static ServiceDescriptor>, received: Received) -> Self {
        Self { services, received, commands: OnceLock::new() }
    }

    /// The key of a call, from its headers or else from its arguments.
    pub(crate) fn find(&self, context: &CallContext, method: &str, arguments: &str) -> RpcResult<Option<KeyHeader>> {
        if let Some(key) = KeyHeader::read(context)? {
            return Ok(Some(key));
        }
        if !key_field::is_mentioned(arguments) || self.rule(method).is_none_or(|rule| rule.reads_key_field) {
            return Ok(None);
        }
        key_field::read(arguments)?.map(|key| KeyHeader::new(key.as_bytes(), &context.headers)).transpose()
    }

    /// Adds the fingerprint of the call to its key, and limits the key's lifetime. Returns `None` for a query. `method`
    /// must not be an alias.
    pub(crate) fn bind(&self, key: KeyHeader, method: &str, arguments: &str) -> Option<BoundKey> {
        let rule = self.rule(method)?;
        let as_sent = rule.fingerprinter.hash_call(method, arguments);
        let as_received = match (self.received)(method, arguments) {
            Some(received) => rule.fingerprinter.hash_call(method, &received),
            None => as_sent,
        };
        let lifetime_s = key.lifetime_s.min(rule.lifetime_max_s);
        Some(BoundKey {
            key: CommandKey { text: key.text, fingerprint: as_received, lifetime_s },
            other_fingerprint: as_sent,
        })
    }

    fn rule(&self, method: &str) -> Option<&CommandRule> {
        self.commands.get_or_init(|| self.make_rules()).get(method)
    }

    /// The rule of each command of all services, by the name of its method. Queries get none.
    fn make_rules(&self) -> BTreeMap<&'static str, CommandRule> {
        let mut rules = BTreeMap::new();
        for service in (self.services)() {
            // `keep_keys` is how long the service keeps an idempotency key and its reply.
            let lifetime_max_s = service.keep_keys.as_secs_f64().ceil() as u64;
            for command in service.methods.iter().filter(|method| !method.is_read_only()) {
                let fingerprinter = Fingerprinter::new(command);
                let reads_key_field = key_field::is_argument_of(command);
                rules.insert(command.name, CommandRule { lifetime_max_s, fingerprinter, reads_key_field });
            }
        }
        rules
    }
}

impl BoundKey {
    /// The key with the other fingerprint, if that differs.
    fn other(&self) -> Option<CommandKey> {
        let fingerprint = self.other_fingerprint;
        if fingerprint == self.key.fingerprint { None } else { Some(CommandKey { fingerprint, ..self.key.clone() }) }
    }
}

/// Submits a command with its key, if it has one. If the stored key has another fingerprint, the first copy may have
/// arrived before an upgrade. Nothing has run then, so this submits it once more, with the other fingerprint.
pub(crate) async fn submit_with<F: Future<Output = Result<Box<RawValue>, ReplyErr>>>(
    key: Option<BoundKey>,
    submit: impl Fn(Option<CommandKey>) -> F,
) -> Result<Box<RawValue>, ReplyErr> {
    let other = key.as_ref().and_then(BoundKey::other);
    let outcome = submit(key.map(|bound| bound.key)).await;
    if other.is_some() && outcome.as_ref().is_err_and(ReplyErr::is_key_reused) {
        return submit(other).await;
    }
    outcome
}
