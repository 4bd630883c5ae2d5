//! A caller in another language. It has no session, calls any node, and relies on idempotency keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use traitwire::http::HeaderValue;
use traitwire::sync::Mutex;
use traitwire::{Bytes, Call, Code, Executed, IDEMPOTENCY_KEY, IDEMPOTENCY_LIFETIME, RpcError, RpcResult, Transport};

use super::alike;
use super::log::RunLog;
use super::world::World;
use crate::violation::{Rule, Violation};

const ATTEMPT_TIME: Duration = Duration::from_millis(700);
const ATTEMPTS_MAX: usize = 8;
const PAUSE: Duration = Duration::from_millis(20);

/// The shortest lifetime that a service can give its keys.
const LIFETIME_MIN: Duration = Duration::from_secs(1);

pub(super) struct KeyedCaller {
    nodes: Vec<Arc<dyn Transport>>,
    log: Arc<RunLog>,
    /// How long the services keep keys.
    lifetime: Duration,
    sent: Mutex<Sent>,
}

#[derive(Default)]
struct Sent {
    /// All callers count alike, so they use the same keys.
    count: u64,
    answered: Vec<(Instant, Call, Bytes)>,
    /// The commands that have had the one key that expires.
    brief: BTreeSet<(String, Bytes)>,
}

impl KeyedCaller {
    pub(super) fn new(world: &World, id: u64, lifetime: Duration) -> Self {
        let nodes = (1..=world.plan.nodes).map(|node| world.net.transport(id, node)).collect();
        Self { nodes, log: world.log.clone(), lifetime, sent: Mutex::default() }
    }

    async fn attempt(&self, call: Call) -> RpcResult<Bytes> {
        let sent = self.nodes[fastrand::usize(..self.nodes.len())].send(call);
        timeout(ATTEMPT_TIME, sent).await.unwrap_or_else(|_| Err(RpcError::unavailable("no answer in time")))
    }

    async fn repeat(&self, call: &Call) -> RpcResult<Bytes> {
        let began = Instant::now();
        let mut result = self.attempt(call.clone()).await;
        for _ in 1..ATTEMPTS_MAX {
            let is_uncertain = match &result {
                Err(error) if error.code() == Code::Unavailable && self.is_kept(began) => {
                    error.executed() != Executed::No
                }
                _ => break,
            };
            sleep(PAUSE).await;
            result = self.attempt(call.clone()).await.map_err(|it| if is_uncertain { it.maybe_executed() } else { it });
        }
        result
    }

    fn is_kept(&self, since: Instant) -> bool {
        since.elapsed() + LIFETIME_MIN < self.lifetime / 2
    }

    /// Sends an earlier command again, which must get its first reply.
    async fn replay_one(&self) {
        let earlier = fastrand::choice(&self.sent.lock().answered).cloned();
        let Some((_, mut call, first)) = earlier.filter(|(began, ..)| self.is_kept(*began)) else { return };
        call.deadline = None;
        // Another release may have answered, whose reply has further fields.
        let is_alike =
            |again: &Bytes| alike::replies(&String::from_utf8_lossy(again), &String::from_utf8_lossy(&first));
        if let Some(again) = self.attempt(call).await.ok().filter(|again| !is_alike(again)) {
            self.log.broken(Violation::new(Rule::AppliedOnce, format!("one key has got {first:?} and {again:?}")));
        }
    }

    /// Uses one short-lived key for different commands. `None` while the key is taken.
    async fn try_brief_key(&self, mut call: Call) -> Option<RpcResult<Bytes>> {
        let is_new = self.sent.lock().brief.insert((call.method.to_string(), call.arguments.clone()));
        if !is_new {
            return None;
        }
        call.set_header(IDEMPOTENCY_KEY.clone(), HeaderValue::from_static("brief"));
        call.set_header(IDEMPOTENCY_LIFETIME.clone(), LIFETIME_MIN.as_secs().into());
        match self.attempt(call).await {
            Err(error) if is_taken(&error) && error.executed() == Executed::No => None,
            result => Some(result),
        }
    }
}

fn is_taken(error: &RpcError) -> bool {
    error.message().starts_with("this idempotency key was used")
}

#[traitwire::async_trait]
impl Transport for KeyedCaller {
    async fn send(&self, mut call: Call) -> RpcResult<Bytes> {
        if call.is_read_only() {
            return self.repeat(&call).await;
        }
        if fastrand::u8(..4) == 0 {
            self.replay_one().await;
            if let Some(result) = self.try_brief_key(call.clone()).await {
                return result;
            }
        }
        self.sent.lock().count += 1;
        call.set_header(IDEMPOTENCY_KEY.clone(), self.sent.lock().count.into());
        let began = Instant::now();
        let result = self.repeat(&call).await;
        match &result {
            Ok(reply) => self.sent.lock().answered.push((began, call, reply.clone())),
            Err(error) if is_taken(error) => {
                self.log.broken(Violation::new(Rule::AppliedOnce, format!("a new key has got {error}")));
            }
            Err(_) => {}
        }
        result
    }
}
