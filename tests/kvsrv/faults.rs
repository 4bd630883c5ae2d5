//! One put over a bad network: what a client reports about a put that it had to send more than once, and what that
//! costs the server and the network.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::JoinSet;
use traitwire::{KVError, KvClient};

use crate::common::network::{Fate, NetworkConfig};
use crate::common::wait::until;
use crate::kvsrv::{PATIENCE, Setting, soon};
use traitwire_testkit::usage::thread_cpu_time;

/// Puts one version of a key after the other, each until it is certain that it was applied. Returns how often the first
/// reply left that open.
async fn rounds(setting: &Setting, key: &str, rounds: u64) -> u64 {
    let kv = setting.client();
    let mut unclear = 0;
    for round in 0..rounds {
        let value = |attempt: u64| format!("round {round}, attempt {attempt}");
        let mut attempt = 0;
        loop {
            match kv.put(key, &value(attempt), round).await {
                Err(KVError::Maybe) => unclear += 1,
                Ok(()) if attempt == 0 => break,
                // With nobody else there, it was the first call that won.
                Err(KVError::Version) if attempt > 0 => break,
                other => panic!("round {round}, attempt {attempt}: {other:?}"),
            }
            attempt += 1;
        }
        assert_eq!(kv.get(key).await, Ok((value(0), round + 1)));
    }
    unclear
}

/// The only client of a key never loses a put and never succeeds twice. Sometimes it gets `Maybe`, since a plain server
/// does not record which calls it has answered. With half of all messages lost, a round takes about sixteen exchanges,
/// so four clients share the hundred rounds.
#[tokio::test]
async fn a_lonely_client_is_in_doubt_but_never_wrong() {
    let half = Setting::start(NetworkConfig::unreliable()).await;
    let tenth = Setting::start(NetworkConfig::lossy()).await;
    let of_half = async |key| rounds(&half, key, 25).await;
    let (a, b, c, d, e) =
        tokio::join!(of_half("a"), of_half("b"), of_half("c"), of_half("d"), rounds(&tenth, "k", 100));
    for (in_doubt, rounds) in [(a + b + c + d, "half"), (e, "a tenth")] {
        assert!(in_doubt >= 1, "{rounds} of the replies were lost, and no put was ever in doubt");
    }
    half.recorder.check();
    tenth.recorder.check();
}

/// A client that cannot reach the server holds up nobody. Once it can, its put finds what the others have done.
#[tokio::test]
async fn a_blocked_client_waits_while_another_goes_on() {
    let setting = Setting::start(NetworkConfig::reliable()).await;
    let blocked = setting.client();
    let other = setting.client();
    setting.proxy.block_client(1);
    let rival = async {
        let has_tried = async || (setting.proxy.counts().exchanges > 0).then_some(());
        until(PATIENCE, "an attempt of the blocked client", has_tried).await;
        assert_eq!(other.put("k", "other", 0).await, Ok(()));
        setting.proxy.unblock_client(1);
    };
    let (answer, ()) = soon(async { tokio::join!(blocked.put("k", "blocked", 0), rival) }).await;
    // The client cannot know that its first attempt was lost on the way there.
    assert_eq!(answer, Err(KVError::Maybe));
    assert_eq!(blocked.get("k").await, Ok(("other".to_owned(), 1)));
    setting.recorder.check();
}

/// Another writer of the key of a scripted put.
#[derive(Clone, Copy, Debug)]
enum Rival {
    /// There is none. The key is at the version that the put names.
    Nobody,
    /// It has written that version before the first attempt.
    WonBefore,
    /// There is none, and the key does not exist, though the put names a version.
    KeyIsAbsent,
}

/// What a client must report about a put whose first exchanges had these fates.
fn right_answer(rival: Rival, fates: [Fate; 3]) -> Result<(), KVError> {
    let first_is_answered = fates[0] == Fate::Deliver;
    // The first attempt that reaches the server decides, and only its own reply can say `Ok`.
    let decisive = fates.into_iter().find(|fate| *fate != Fate::DropRequest);
    match rival {
        Rival::Nobody if decisive == Some(Fate::DropReply) => Err(KVError::Maybe),
        Rival::Nobody => Ok(()),
        Rival::WonBefore if first_is_answered => Err(KVError::Version),
        Rival::KeyIsAbsent if first_is_answered => Err(KVError::NoKey),
        // An attempt whose request was lost looks no different from one that was executed.
        Rival::WonBefore | Rival::KeyIsAbsent => Err(KVError::Maybe),
    }
}

/// Each combination of three fates and three rivals has exactly one right answer, and the value is there if and only if
/// the put succeeded.
#[tokio::test]
async fn every_fate_of_a_put_has_one_right_answer() {
    const FATES: [Fate; 3] = [Fate::Deliver, Fate::DropRequest, Fate::DropReply];
    let setting = &Setting::start(NetworkConfig::reliable()).await;
    let kv = setting.client();
    let beside = setting.client_beside_the_network();
    for rival in [Rival::Nobody, Rival::WonBefore, Rival::KeyIsAbsent] {
        for case in 0..27 {
            let fates = [FATES[case / 9], FATES[case / 3 % 3], FATES[case % 3]];
            let key = format!("{rival:?} {fates:?}");
            if !matches!(rival, Rival::KeyIsAbsent) {
                beside.put(&key, "start", 0).await.unwrap();
            }
            if matches!(rival, Rival::WonBefore) {
                beside.put(&key, "rival", 1).await.unwrap();
            }
            setting.proxy.script(fates);
            let answer = kv.put(&key, "own", 1).await;
            assert_eq!(answer, right_answer(rival, fates), "{key}");
            let expected = match rival {
                Rival::Nobody => Ok(("own".to_owned(), 2)),
                Rival::WonBefore => Ok(("rival".to_owned(), 2)),
                Rival::KeyIsAbsent => Err(KVError::NoKey),
            };
            assert_eq!(beside.get(&key).await, expected, "{key}");
            // An answer may have come before the script was over.
            while setting.proxy.script_left() > 0 {
                soon(kv.get(&key)).await.ok();
            }
        }
    }
    setting.recorder.check();
}

/// The first attempt is lost, and a rival writes the key before the second.
#[tokio::test]
async fn a_rival_between_two_attempts_leaves_doubt() {
    let setting = Setting::start(NetworkConfig::reliable()).await;
    let kv = setting.client();
    let rival = setting.client_beside_the_network();
    for (key, first) in [("request lost", Fate::DropRequest), ("reply lost", Fate::DropReply)] {
        rival.put(key, "start", 0).await.unwrap();
        setting.proxy.script([first, Fate::Hold]);
        let (answer, ()) = tokio::join!(kv.put(key, "own", 1), async {
            let resend = setting.proxy.next_held().await;
            let (_, version) = rival.get(key).await.unwrap();
            rival.put(key, "rival", version).await.unwrap();
            resend.decide(Fate::Deliver);
        });
        assert_eq!(answer, Err(KVError::Maybe));
        let (value, version) = rival.get(key).await.unwrap();
        let versions = if first == Fate::DropRequest { 2 } else { 3 };
        assert_eq!((value.as_str(), version), ("rival", versions), "{key}");
    }
    setting.recorder.check();
}

/// While the network loses everything, clients neither flood it nor keep the processor busy. After it heals, all
/// of them have their reply.
#[tokio::test]
#[ignore = "slow: long waits"]
async fn a_blackout_is_waited_out_quietly() {
    const BLACKOUT: Duration = Duration::from_secs(10);
    let setting = Setting::start(NetworkConfig::reliable()).await;
    let clients: Vec<_> = (0..32).map(|_| setting.client()).collect();
    for (number, kv) in clients.iter().enumerate() {
        kv.put(&number.to_string(), "before", 0).await.unwrap();
    }
    setting.proxy.cut();
    let before = setting.proxy.counts().exchanges_of;
    let cpu_before = thread_cpu_time();
    let mut puts = JoinSet::new();
    for (number, kv) in clients.into_iter().enumerate() {
        puts.spawn(async move { kv.put(&number.to_string(), "after", 1).await });
    }
    tokio::time::sleep(BLACKOUT).await;
    let cpu_share = (thread_cpu_time() - cpu_before).as_secs_f64() / BLACKOUT.as_secs_f64();
    let tries = setting.proxy.counts().exchanges_of;
    for (client, after) in &tries {
        let tries_per_s = (after - before[client]) / BLACKOUT.as_secs();
        assert!((1..=100).contains(&tries_per_s), "client {client} made {tries_per_s} tries a second");
    }
    // All clients and the network run in this thread, so that it could not show more than one core.
    assert!(cpu_share < 0.5, "32 waiting clients take {cpu_share} of a core");
    setting.proxy.heal();
    assert_eq!(crate::common::wait::soon(puts.join_all()).await, vec![Ok(()); 32]);
    setting.recorder.check();
}

/// A copy of a put that arrives after other writes is refused.
#[tokio::test]
async fn a_copy_that_comes_late_is_refused() {
    let setting = Setting::start(NetworkConfig::reliable()).await;
    let kv = setting.client();
    for (version, value) in ["first", "second", "third"].into_iter().enumerate() {
        kv.put("k", value, version as u64).await.unwrap();
    }
    let http = crate::common::http_client();
    for (version, value) in ["first", "second", "third"].into_iter().enumerate() {
        let copy = json!({ "key": "k", "value": value, "version": version }).to_string();
        let response = http.post(format!("{}/put", setting.server.url())).body(copy).send().await.unwrap();
        let reply: Value = response.json().await.unwrap();
        assert_eq!(reply, json!({ "version": 3, "err": "Version" }));
    }
    assert_eq!(kv.get("k").await, Ok(("third".to_owned(), 3)));
    setting.recorder.check();
}

/// A server hangs for longer than the deadline of a call. Its clients get their replies when it continues.
#[tokio::test]
async fn a_server_that_hangs_is_asked_again() {
    const HANG: Duration = Duration::from_millis(2_500);
    let setting = Setting::start(NetworkConfig::reliable()).await;
    let kv = setting.client();
    kv.put("k", "before", 0).await.unwrap();
    setting.server.signal("STOP").await;
    let (answer, ()) = tokio::join!(kv.put("k", "after", 1), async {
        tokio::time::sleep(HANG).await;
        setting.server.signal("CONT").await;
    });
    assert!(matches!(answer, Ok(()) | Err(KVError::Maybe)), "{answer:?}");
    assert_eq!(kv.get("k").await, Ok(("after".to_owned(), 2)));
    setting.recorder.check();
}
