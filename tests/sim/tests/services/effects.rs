//! Timers, events, callers and the tasks of leaders under all faults, and the bugs in them that must be found.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use traitwire::stream::StreamExt;
use traitwire_raft::bugs::effects::{self, EffectBug};
use traitwire_sim::stack::Simulation;

#[traitwire::service(prefix = "holds", replicated, events = (u8, Option<String>))]
pub(crate) trait Holds {
    fn hold(&mut self, cx: &HoldsContext, seat: u8, ms: u64) -> bool;
    fn release(&mut self, cx: &HoldsContext, seat: u8) -> Option<u64>;
    #[rpc(timer)]
    fn expire(&mut self, cx: &HoldsContext, seat: u8);
    fn note_leader(&mut self, token: u64) -> u64;
    #[rpc(live)]
    fn expired(&self) -> u64;
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Hall {
    /// Since when each seat is held, by the calendar.
    held: BTreeMap<u8, u64>,
    expired: u64,
    token: u64,
}

impl Holds for Hall {
    fn hold(&mut self, cx: &HoldsContext, seat: u8, ms: u64) -> bool {
        match (seat % 3, Duration::from_millis(ms)) {
            (0, wait) => cx.timer(seat).at_date(cx.wall_time() + wait).expire(seat),
            (_, wait) => cx.timer(seat).after(wait).expire(seat),
        }
        cx.emit((seat, cx.caller().map(str::to_owned)));
        let date_ms = cx.wall_time().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as u64;
        assert!(self.held.values().all(|earlier| *earlier <= date_ms), "the calendar has gone back");
        self.held.insert(seat, date_ms).is_none()
    }

    fn release(&mut self, cx: &HoldsContext, seat: u8) -> Option<u64> {
        cx.timer(seat).cancel();
        self.held.remove(&seat)
    }

    fn expire(&mut self, cx: &HoldsContext, seat: u8) {
        self.held.remove(&seat);
        self.expired += 1;
        cx.emit((seat, None));
    }

    fn note_leader(&mut self, token: u64) -> u64 {
        self.token = self.token.max(token);
        self.token
    }

    fn expired(&self) -> u64 {
        self.expired
    }
}

pub(crate) fn simulation() -> Simulation<HoldsCalls<Hall>> {
    let simulation = traitwire_sim::simulate::<HoldsCalls<Hall>>(Hall::default, async |client, mut random| {
        let holds = HoldsStub::new(client);
        let seat = random.u8(..30);
        match random.u8(..12) {
            0..8 => drop(holds.hold(seat, [0, 20, 400, 2_500][random.usize(..4)] + random.u64(..100)).await),
            8..11 => drop(holds.release(seat).await),
            _ => {
                // A live query never goes back behind what its caller has seen.
                let (Ok(seen), Ok(mut live)) = (holds.expired().await, holds.expired_live().await) else { return };
                if let Ok(Some(Ok(first))) = tokio::time::timeout(Duration::from_secs(1), live.next()).await {
                    assert!(first >= seen, "{first} after {seen}");
                }
            }
        }
    });
    simulation
        .while_leading(async |leading| HoldsStub::new(leading.client()).note_leader(leading.token()).await.map(drop))
}

/// `TRAITWIRE_TEST_SEEDS` sets how many seeds are run.
#[test]
fn effects_survive_all_faults() {
    let seeds = std::env::var("TRAITWIRE_TEST_SEEDS").map_or(20, |seeds| seeds.parse().unwrap());
    println!("{:?}", simulation().seeds(0..seeds));
}

#[test]
fn each_bug_of_effects_is_found() {
    for bug in EffectBug::ALL {
        effects::seed(Some(*bug));
        let found = simulation().try_seeds(0..100);
        effects::seed(None);
        let failure = found.expect_err(&format!("{bug:?} is not found"));
        let said: &[&str] = match bug {
            EffectBug::TimerRunsTwice => &["timer"],
            // One node differs from the others, which shows first in a check, at a subscriber, in the time that no
            // timer holds back there, when it runs a later timer, or in the states at the end.
            EffectBug::SnapshotForgetsTimers => {
                &["its state cannot be trusted", "a subscriber", "has the time", "not the first one", "differ in"]
            }
            EffectBug::TimerRunsEarly => &["early"],
            EffectBug::TimerNeverRuns => &["has not run"],
            EffectBug::EventsAreLost | EffectBug::EventIsRepeated => &["a subscriber"],
            _ => &["caller"],
        };
        println!("{bug:?}: seed {}: {}", failure.seed, failure.violation);
        assert!(said.iter().any(|words| failure.violation.what.contains(words)), "{bug:?}: {failure}");
    }
}

#[traitwire::service(prefix = "fees", replicated)]
trait Fees {
    fn open(&mut self, cx: &FeesContext);
    #[rpc(timer)]
    fn charge(&mut self);
}

#[derive(Default, Serialize, Deserialize)]
struct Account<const FEE: u64>(u64);

impl<const FEE: u64> Fees for Account<FEE> {
    fn open(&mut self, cx: &FeesContext) {
        cx.timer("fee").after(Duration::from_secs(30 * 86_400)).charge();
    }

    fn charge(&mut self) {
        self.0 += FEE;
    }
}

#[test]
fn an_upgrade_notices_a_change_in_a_timer_of_a_month() {
    let fees = || {
        traitwire_sim::simulate::<FeesCalls<Account<1>>>(Account::default, async |client, _| {
            drop(FeesStub::new(client).open().await);
        })
    };
    fees().upgraded_from::<FeesCalls<Account<1>>>(Account::default).seeds(0..2);
    let failure = fees().upgraded_from::<FeesCalls<Account<2>>>(Account::default).try_seeds(0..2).unwrap_err();
    assert!(failure.to_string().contains("the pending timer"), "{failure}");
}
