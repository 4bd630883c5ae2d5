//! The lock under load: it has one holder at a time, and every client gets it.

use std::time::Duration;

use traitwire::KvClient;
use traitwire_kv::lock::{Lock, Released};

use crate::common::contention::contend;
use crate::common::history::Recorder;
use crate::common::network::NetworkConfig;
use crate::kvsrv::{Setting, soon};

/// Handles of one lock, each with a client of its own.
fn locks(setting: &Setting, name: &str, count: usize) -> Vec<Lock> {
    (0..count).map(|_| Lock::new(setting.client(), name)).collect()
}

/// A lock is acquired once, twenty times in a row, and while another lock is held.
#[tokio::test]
async fn a_lock_is_taken_and_freed() {
    let setting = Setting::start(NetworkConfig::reliable()).await;
    let [outer, inner] = ["outer", "inner"].map(|name| Lock::new(setting.client(), name));
    assert_eq!(outer.release().await, Released::NotHeld);
    let mut latest = 0;
    for _ in 0..20 {
        let token = soon(outer.acquire()).await;
        assert!(token > latest, "token {token} came after {latest}");
        latest = token;
        soon(inner.acquire()).await;
        assert_eq!(inner.release().await, Released::Freed);
        assert_eq!(outer.release().await, Released::Freed);
        assert_eq!(outer.release().await, Released::NotHeld);
    }
    setting.recorder.check();
}

/// Clients race for a lock that was never used: one at a time acquires it, and all of them do.
#[tokio::test]
async fn the_first_use_is_a_race_like_any_other() {
    let setting = Setting::start(NetworkConfig::reliable()).await;
    for count in [1, 2, 5, 10] {
        for attempt in 0..5 {
            let locks = locks(&setting, &format!("{count}-{attempt}"), count);
            let cycles = contend(locks, Duration::from_millis(200)).await;
            assert!(cycles.iter().all(|cycles| *cycles >= 1), "{cycles:?}");
        }
    }
    setting.recorder.check();
}

/// Everybody in a crowd gets the lock. The simulator bounds how long a free lock waits.
#[tokio::test]
async fn a_crowd_takes_turns() {
    const TIME: Duration = Duration::from_secs(3);
    let setting = Setting::start(NetworkConfig::reliable()).await;
    let cycles = contend(locks(&setting, "l", 32), TIME).await;
    assert!(cycles.iter().all(|cycles| *cycles >= 1), "{cycles:?}");
    setting.recorder.check();
}

/// The same over networks that lose a half, or a tenth, of all messages.
#[tokio::test]
async fn loss_costs_time_but_never_the_lock() {
    let run = async |config: NetworkConfig, count: usize| {
        let setting = Setting::start(config).await;
        let cycles = contend(locks(&setting, "l", count), Duration::from_secs(3)).await;
        assert!(cycles.iter().all(|cycles| *cycles >= 1), "{cycles:?}");
        setting.recorder.check();
    };
    let half = NetworkConfig::unreliable;
    let tenth = NetworkConfig::lossy;
    tokio::join!(run(half(), 1), run(half(), 2), run(half(), 10), run(tenth(), 1), run(tenth(), 2), run(tenth(), 10));
}

/// Half of all messages are lost. Each of eight clients acquires and releases the lock.
#[tokio::test]
async fn nobody_starves_when_half_is_lost() {
    let setting = Setting::start(NetworkConfig::unreliable()).await;
    let cycles = contend(locks(&setting, "l", 8), Duration::from_secs(8)).await;
    assert!(cycles.iter().all(|cycles| *cycles >= 1), "{cycles:?}");
    setting.recorder.check();
}

/// Each of 32 clients gets at least a fifth of the mean. That takes enough turns for luck to even out, however slow the
/// machine is.
#[tokio::test]
#[ignore = "slow: long load"]
async fn turns_are_shared_fairly() {
    const CLIENTS: usize = 32;
    const MEAN_MIN: f64 = 40.0;
    let setting = Setting::start(NetworkConfig::reliable()).await;
    let mut cycles = [0; CLIENTS];
    let mut mean = 0.0;
    while mean < MEAN_MIN {
        let more = contend(locks(&setting, "l", CLIENTS), Duration::from_secs(30)).await;
        cycles.iter_mut().zip(more).for_each(|(cycles, more)| *cycles += more);
        mean = cycles.iter().sum::<u64>() as f64 / CLIENTS as f64;
    }
    let least = *cycles.iter().min().unwrap() as f64;
    assert!(least / mean >= 0.2, "the unluckiest had {least} of {mean}: {cycles:?}");
    setting.recorder.check();
}

/// A server that restarts without its data has freed its locks. The holder learns this from its release, and the lock
/// stays usable.
#[tokio::test]
async fn a_server_that_forgets_frees_its_locks() {
    let mut setting = Setting::start(NetworkConfig::reliable()).await;
    let [holding, waiting] = ["holding", "waiting"].map(|name| Lock::new(setting.client(), name));
    soon(holding.acquire()).await;
    soon(waiting.acquire()).await;
    setting.recorder.check();

    // One release begins while there is no server, the other after there is a new one.
    setting.server.kill().await;
    let in_the_dark = tokio::spawn(async move { waiting.release().await });
    setting.server.restart().await;
    setting.proxy.retarget(setting.server.url());
    assert_eq!(holding.release().await, Released::Lost);
    // Its first attempt may have freed the lock before the server was lost, for all it knows.
    assert!(matches!(in_the_dark.await.unwrap(), Released::Freed | Released::Lost));

    // The new server's history begins here.
    setting.recorder = Recorder::new();
    for name in ["holding", "waiting"] {
        let lock = Lock::new(setting.client(), name);
        soon(lock.acquire()).await;
        assert_eq!(lock.release().await, Released::Freed);
        assert_eq!(setting.client().get(name).await, Ok((String::new(), 2)));
    }
    setting.recorder.check();
}
