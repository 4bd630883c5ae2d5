//! Timers that keep setting themselves to the past. They never let the runtime idle, so the tests move the clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use traitwire::RpcClient;
use traitwire_raft::RaftHandle;
use traitwire_raft::replicated::Machine;
use traitwire_raft::rsm::{RsmConfig, RsmHandle};
use traitwire_raft_core::RpcTransport;
use traitwire_raft_core::core::RaftConfig;
use traitwire_raft_core::services::raft::Membership;
use traitwire_raft_core::storage::Memory;
use traitwire_testkit::wait::PATIENCE;

#[traitwire::service(prefix = "fees", replicated)]
trait Fees {
    /// Charges at a date, or else at a log time, and then again `step_ms` later.
    fn start(&mut self, cx: &FeesContext, is_date: bool, ms: u64, step_ms: u64);

    fn stop(&mut self, cx: &FeesContext);

    /// Sets two holds that expire soon, one of each kind.
    fn hold(&mut self, cx: &FeesContext);

    #[rpc(timer)]
    fn charge(&mut self, cx: &FeesContext, is_date: bool, ms: u64, step_ms: u64);

    #[rpc(timer)]
    fn expire(&mut self);
}

/// The number of holds that have expired.
impl Fees for u64 {
    fn start(&mut self, cx: &FeesContext, is_date: bool, ms: u64, step_ms: u64) {
        let timer = cx.timer("fee");
        let time = Duration::from_millis(ms);
        let due = if is_date { timer.at_date(SystemTime::UNIX_EPOCH + time) } else { timer.at(time) };
        due.charge(is_date, ms, step_ms);
    }

    fn stop(&mut self, cx: &FeesContext) {
        cx.timer("fee").cancel();
    }

    fn hold(&mut self, cx: &FeesContext) {
        cx.timer("time").after(Duration::from_millis(50)).expire();
        cx.timer("date").at_date(cx.wall_time() + Duration::from_millis(50)).expire();
    }

    fn charge(&mut self, cx: &FeesContext, is_date: bool, ms: u64, step_ms: u64) {
        self.start(cx, is_date, ms + step_ms, step_ms);
    }

    fn expire(&mut self) {
        *self += 1;
    }
}

fn node() -> (FeesReplica<u64>, FeesStub) {
    let config = RaftConfig::new(1, Membership::from_voters([1]), 1);
    let transport = Arc::new(RpcTransport::new("fees", 1, &BTreeMap::new()));
    let (raft, applied) = RaftHandle::start("fees", config, Memory::default().open(), transport).unwrap();
    let node = FeesReplica::with_clients(RsmHandle::start(raft, applied, Machine::new(0), RsmConfig::default()), []);
    let fees = FeesStub::new(RpcClient::in_process(node.services()));
    (node, fees)
}

async fn advance_until(what: &str, is_done: impl Fn() -> bool) {
    // This is the paused clock, so a slow machine gets as many steps as a fast one.
    let began = tokio::time::Instant::now();
    while !is_done() {
        assert!(began.elapsed() < PATIENCE, "waited in vain for {what}");
        tokio::time::advance(Duration::from_millis(5)).await;
    }
}

fn yesterday_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64 - 86_400_000
}

#[tokio::test(start_paused = true)]
async fn a_timer_that_stays_in_the_past_starves_no_other() {
    for (is_date, ms, step_ms) in [(true, yesterday_ms(), 0), (true, 0, 1), (false, 0, 0)] {
        let (node, fees) = node();
        fees.hold().await.unwrap();
        fees.start(is_date, ms, step_ms).await.unwrap();
        advance_until("both holds to expire", || node.node().rsm().peek(|it| *it.state()) == 2).await;
        fees.stop().await.unwrap();

        let server = FeesServer::local(0_u64);
        let fees = FeesStub::new(server.client());
        fees.hold().await.unwrap();
        fees.start(is_date, ms, step_ms).await.unwrap();
        server.advance(Duration::from_millis(100));
        assert_eq!(server.peek(|expired| *expired), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_timer_that_catches_up_stays_first_and_is_reported() {
    let (node, fees) = node();
    fees.start(true, yesterday_ms(), 1).await.unwrap();
    fees.hold().await.unwrap();
    let is_reported = || node.node().status().problem.is_some_and(|it| it.contains("one of `fees.charge`"));
    advance_until("a problem", is_reported).await;
    assert_eq!(node.node().rsm().peek(|it| *it.state()), 0);
    fees.stop().await.unwrap();
    advance_until("the holds to expire", || node.node().rsm().peek(|it| *it.state()) == 2 && !is_reported()).await;
}

/// As in `serve`, one thread runs the timers and watches them.
#[tokio::test]
#[ignore = "needs Prometheus"]
async fn overdue_timers_raise_an_alert_while_commands_still_run() {
    let (replica, fees) = node();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let urls = [format!("http://{}", listener.local_addr().unwrap())];
    tokio::spawn(replica.serve(listener, std::future::pending()));
    fees.start(true, yesterday_ms(), 1).await.unwrap();
    let has_problem = async || (crate::alerts::gauge(&urls[0], "has_problem").await > 0.0).then_some(());
    traitwire_testkit::wait::until(PATIENCE, "a problem", has_problem).await;
    crate::alerts::assert_firing(&urls, &["Problem", "TimersOverdue"]).await;
    fees.stop().await.unwrap();
}
