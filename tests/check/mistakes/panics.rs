//! Services that panic.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;
use traitwire::stream::{self, RpcStream};
use traitwire::{RpcResult, check_server};

use crate::{assert_found, finds};

#[traitwire::service(prefix = "bank", replicated)]
trait Bank {
    fn deposit(&mut self, account: String, cents: u64);
    fn total(&self) -> u64;
}

#[derive(Default, Serialize, Deserialize)]
struct Accounts<const HAS_MISTAKE: bool>(BTreeMap<String, u64>);

impl<const HAS_MISTAKE: bool> Bank for Accounts<HAS_MISTAKE> {
    fn deposit(&mut self, account: String, cents: u64) {
        let balance = self.0.entry(account).or_default();
        *balance = balance.saturating_add(cents);
    }

    fn total(&self) -> u64 {
        self.0.values().copied().fold(0, if HAS_MISTAKE { u64::strict_add } else { u64::saturating_add })
    }
}

finds!(a_query_overflows, BankCalls, Accounts, ["must not panic", "overflow", "bank.total"]);

#[traitwire::service(prefix = "trials", replicated)]
trait Trials {
    fn begin(&mut self, cx: &TrialsContext, user: String);
    fn leave(&mut self, cx: &TrialsContext, user: String);
    #[rpc(timer)]
    fn end(&mut self, user: String);
}

/// Whether each user pays.
#[derive(Default, Serialize, Deserialize)]
struct Users<const HAS_MISTAKE: bool>(BTreeMap<String, bool>);

impl<const HAS_MISTAKE: bool> Trials for Users<HAS_MISTAKE> {
    fn begin(&mut self, cx: &TrialsContext, user: String) {
        cx.timer(&user).at_date(cx.wall_time() + Duration::from_hours(14 * 24)).end(user.clone());
        self.0.insert(user, false);
    }

    fn leave(&mut self, cx: &TrialsContext, user: String) {
        self.0.remove(&user);
        if !HAS_MISTAKE {
            cx.timer(user).cancel();
        }
    }

    fn end(&mut self, user: String) {
        *self.0.get_mut(&user).expect("the user exists") = true;
    }
}

finds!(a_timer_outlives_its_record, TrialsCalls, Users, ["panics.rs:", "the user exists", "# a timer runs"]);

#[traitwire::service]
trait Chat: Send + Sync {
    async fn post(&self, text: String) -> RpcResult<usize>;
    #[rpc(read_only)]
    async fn previews(&self) -> RpcResult<RpcStream<String>>;
}

struct Room<const HAS_MISTAKE: bool>(broadcast::Sender<String>);

#[traitwire::service]
impl<const HAS_MISTAKE: bool> Chat for Room<HAS_MISTAKE> {
    async fn post(&self, text: String) -> RpcResult<usize> {
        Ok(self.0.send(text).unwrap_or(0))
    }

    async fn previews(&self) -> RpcResult<RpcStream<String>> {
        let mut posts = self.0.subscribe();
        Ok(stream::generate(async move |items| {
            while let Ok(text) = posts.recv().await {
                let end = if HAS_MISTAKE { text.len().min(80) } else { text.floor_char_boundary(80) };
                items.send(text[..end].to_owned()).await?;
            }
            Ok(())
        }))
    }
}

#[test]
fn a_stream_cuts_a_text_within_a_character() {
    assert_found(
        || check_server(|| ChatServer::new(Room::<true>(broadcast::Sender::new(8)))),
        || check_server(|| ChatServer::new(Room::<false>(broadcast::Sender::new(8)))),
        &["panics.rs:", "char boundary", "call previews", "call post"],
    );
}
