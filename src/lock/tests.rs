//! The lock over a scripted store: lost replies, rivals, and stores that forget or disappear.
#![allow(clippy::unwrap_used)]

use std::collections::VecDeque;

use super::*;
use crate::store::Store;

/// What happens to the next put.
#[derive(Clone, Copy, Debug)]
enum Fate {
    /// It is applied and answered.
    Answered,
    /// It is applied, its reply is lost, and the resend meets the new version.
    AppliedMaybe,
    /// It is lost, and the client cannot tell.
    LostMaybe,
    /// A rival's value is written first, so that it is refused; the first copy was lost on the way.
    RivalMaybe(&'static str),
    /// It is applied, its reply is lost, and a rival changes the key before the resend.
    AppliedThenRivalMaybe(&'static str),
    /// It is not answered, and may be delivered later.
    Hangs,
    /// It is applied and not answered.
    AppliedHangs,
}

#[derive(Default)]
struct Scripted {
    store: Mutex<Store>,
    fates: Mutex<VecDeque<Fate>>,
    /// Value and version of the puts that hang.
    hanging: Mutex<Vec<(String, Version)>>,
    /// Completes a wait for the next put that hangs.
    hangs: tokio::sync::Notify,
    /// Whether gets are not answered either.
    is_gone: std::sync::atomic::AtomicBool,
}

impl Scripted {
    fn new(fates: &[Fate]) -> Arc<Self> {
        Arc::new(Self { fates: Mutex::new(fates.iter().copied().collect()), ..Self::default() })
    }

    /// Delivers, late, what hung.
    fn deliver_late(&self, key: &str) {
        for (value, version) in self.hanging.lock().drain(..) {
            // The store may refuse a put that comes late.
            let _ = self.store.lock().put(key, &value, version);
        }
    }

    fn write(&self, key: &str, value: &str) {
        let mut store = self.store.lock();
        let version = store.get(key).map_or(0, |(_, version)| version);
        store.put(key, value, version).1.expect("the version was just read");
    }

    fn value(&self, key: &str) -> String {
        let store = self.store.lock();
        store.get(key).map_or_else(String::new, |(value, _)| value.to_owned())
    }
}

#[traitwire::async_trait]
impl KvClient for Scripted {
    async fn get(&self, key: &str) -> Result<(String, Version), KVError> {
        if self.is_gone.load(std::sync::atomic::Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        let store = self.store.lock();
        store.get(key).map(|(value, version)| (value.to_owned(), version)).ok_or(KVError::NoKey)
    }

    async fn put(&self, key: &str, value: &str, version: Version) -> Result<(), KVError> {
        let fate = self.fates.lock().pop_front();
        let fate = fate.unwrap_or(Fate::Answered);
        if let Fate::LostMaybe = fate {
            return Err(KVError::Maybe);
        }
        if let Fate::RivalMaybe(rival) = fate {
            self.write(key, rival);
            return Err(KVError::Maybe);
        }
        let is_gone = self.is_gone.load(std::sync::atomic::Ordering::Relaxed);
        let result = match fate {
            Fate::Hangs => Ok(()),
            _ if is_gone => Ok(()),
            _ => self.store.lock().put(key, value, version).1,
        };
        if matches!(fate, Fate::Hangs | Fate::AppliedHangs) || is_gone {
            self.hanging.lock().push((value.to_owned(), version));
            self.hangs.notify_one();
            std::future::pending::<()>().await;
        }
        if let Fate::AppliedThenRivalMaybe(rival) = fate {
            self.write(key, rival);
        }
        match (fate, result) {
            (Fate::Answered, result) => result,
            (_, Ok(())) => Err(KVError::Maybe),
            (_, Err(refusal)) => Err(refusal),
        }
    }
}

/// Tokens rise strictly from one acquisition to the next.
#[tokio::test]
async fn it_can_be_taken_again_and_its_tokens_rise() {
    let kv = Scripted::new(&[]);
    let lock = Lock::new(kv, "l");
    let mut last = 0;
    for _ in 0..20 {
        let token = lock.acquire().await;
        assert!(token > last);
        last = token;
        assert_eq!(lock.release().await, Released::Freed);
    }
    assert_eq!(lock.release().await, Released::NotHeld);
}

/// The reply to the acquiring put is lost; the lock is held all the same, and freed by one release.
#[tokio::test]
async fn an_acquisition_whose_reply_was_lost_holds_the_lock() {
    let kv = Scripted::new(&[Fate::AppliedMaybe]);
    let lock = Lock::new(kv.clone(), "l");
    assert_eq!(lock.acquire().await, 1);
    assert_ne!(kv.value("l"), "");
    assert_eq!(lock.release().await, Released::Freed);
    assert_eq!(kv.value("l"), "");
}

/// The put was lost and a rival has won; the lock is held only after the rival has freed it.
#[tokio::test(start_paused = true)]
async fn an_acquisition_that_a_rival_won_waits_for_the_rival() {
    let kv = Scripted::new(&[Fate::RivalMaybe("rival")]);
    let lock = Arc::new(Lock::new(kv.clone(), "l"));
    let acquiring = tokio::spawn({
        let lock = Arc::clone(&lock);
        async move { lock.acquire().await }
    });
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(!acquiring.is_finished());
    assert_eq!(kv.value("l"), "rival");
    kv.write("l", "");
    assert_eq!(acquiring.await.expect("the acquisition does not panic"), 3);
}

/// The reply to the release is lost and a rival takes the lock at once; the rival keeps it.
#[tokio::test]
async fn a_release_whose_reply_was_lost_leaves_the_next_holder_alone() {
    let kv = Scripted::new(&[Fate::Answered, Fate::AppliedThenRivalMaybe("rival")]);
    let lock = Lock::new(kv.clone(), "l");
    lock.acquire().await;
    assert_eq!(lock.release().await, Released::Freed);
    assert_eq!(kv.value("l"), "rival");
}

#[tokio::test]
async fn a_broken_lock_is_reported_lost_even_if_the_next_put_would_be_in_doubt() {
    let kv = Scripted::new(&[Fate::Answered, Fate::Answered, Fate::RivalMaybe("rival")]);
    let lock = Lock::new(kv.clone(), "l");
    lock.acquire().await;
    assert_eq!(break_lock(kv.as_ref(), "l").await, Ok(Broken::WasHeld));
    assert_eq!(lock.release().await, Released::Lost);
}

/// The server forgot its keys while the lock was held; the release returns and says so.
#[tokio::test]
async fn a_lock_that_its_server_forgot_is_reported_lost() {
    let kv = Scripted::new(&[]);
    let lock = Lock::new(kv.clone(), "l");
    lock.acquire().await;
    *kv.store.lock() = Store::new();
    assert_eq!(lock.release().await, Released::Lost);
}

/// Whatever has become of its put, an attempt that is given up leaves the lock free, and does not take it later.
#[tokio::test(start_paused = true)]
async fn a_wait_that_is_given_up_leaves_the_lock_to_others() {
    let fates = [Fate::Hangs, Fate::AppliedHangs]
        .map(|first| [[first, Fate::Answered], [first, Fate::AppliedMaybe], [first, Fate::RivalMaybe("")]]);
    for (before, fates) in (0..3).flat_map(|before| fates.as_flattened().iter().map(move |it| (before, it))) {
        for is_dropped in [true, false] {
            let kv = Scripted::new(&[]);
            (0..before).for_each(|_| kv.write("l", ""));
            kv.fates.lock().extend(fates);
            let lock = Lock::new(kv.clone(), "l");
            if is_dropped {
                tokio::select! {
                    token = lock.acquire() => panic!("acquired with {token}"),
                    () = kv.hangs.notified() => {}
                }
                // The task that settles it has come to its end by then.
                tokio::time::sleep(Duration::from_secs(1)).await;
            } else {
                let acquired = lock.acquire_until(kv.hangs.notified()).await;
                assert_eq!(acquired, Err(LockError::Cancelled));
            }
            kv.deliver_late("l");
            assert_eq!(kv.value("l"), "", "{before} writes, then {fates:?}, dropped: {is_dropped}");
            let next = Lock::new(kv.clone(), "l").acquire().await;
            assert!(next > before + 1, "token {next} after {before} writes and an attempt");
        }
    }
}

/// A runtime that ends drops the waits that it runs, and takes no task that would settle them.
#[test]
fn a_wait_may_end_with_its_runtime() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let kv = Scripted::new(&[Fate::Hangs]);
    let lock = Lock::new(kv.clone(), "l");
    runtime.spawn(async move { lock.acquire().await });
    runtime.block_on(kv.hangs.notified());
    drop(runtime);
    assert_eq!(kv.hanging.lock().len(), 1, "the attempt was made, and nothing came after it");
}

/// A wait ends within its bounds when the store is gone, and says whether it may hold the lock.
#[tokio::test(start_paused = true)]
async fn a_wait_for_a_store_that_is_gone_has_a_bound() {
    let began = tokio::time::Instant::now();
    let kv = Scripted::new(&[]);
    kv.is_gone.store(true, std::sync::atomic::Ordering::Relaxed);
    let lock = Lock::new(kv.clone(), "l");
    assert_eq!(lock.acquire_until(std::future::pending()).await, Err(LockError::NoAnswer));
    assert!(began.elapsed() <= ANSWER_TIME + Duration::from_secs(1));

    let kv = Scripted::new(&[Fate::Hangs]);
    let lock = Lock::new(kv.clone(), "l");
    let cancelled = async {
        kv.hangs.notified().await;
        kv.is_gone.store(true, std::sync::atomic::Ordering::Relaxed);
    };
    let began = tokio::time::Instant::now();
    assert_eq!(lock.acquire_until(cancelled).await, Err(LockError::Unsettled));
    assert!(began.elapsed() <= Duration::from_secs(6));
}

#[tokio::test(start_paused = true)]
async fn a_holder_finds_out_that_its_lock_was_broken() {
    let kv = Scripted::new(&[]);
    let lock = Lock::new(kv.clone(), "l");
    assert!(!lock.confirm().await);
    for _ in 0..2 {
        lock.acquire().await;
        assert!(lock.confirm().await);
        assert_eq!(break_lock(kv.as_ref(), "l").await, Ok(Broken::WasHeld));
        assert!(!lock.confirm().await);
        assert_eq!(lock.release().await, Released::Lost);
        assert_eq!(break_lock(kv.as_ref(), "l").await, Ok(Broken::WasFree));
    }
    // A server that forgets, and a rival that brings the key to the same version.
    lock.acquire().await;
    let version = kv.get("l").await.unwrap().1;
    *kv.store.lock() = Store::new();
    (0..version).for_each(|_| kv.write("l", "traitwire-lock:00000000000000000000000000000000"));
    assert!(!lock.confirm().await);
}

#[tokio::test(start_paused = true)]
async fn a_break_in_doubt_is_looked_at_again() {
    let kv = Scripted::new(&[Fate::Answered, Fate::AppliedMaybe]);
    Lock::new(kv.clone(), "l").acquire().await;
    assert_eq!(break_lock(kv.as_ref(), "l").await, Ok(Broken::WasFree));
    assert_eq!(kv.get("l").await, Ok((String::new(), 2)));
}

#[tokio::test(start_paused = true)]
async fn ordinary_values_are_neither_broken_nor_waited_for() {
    let id = "0123456789abcdef0123456789abcdef";
    for (value, older) in [
        ("production".to_owned(), false),
        (" ".to_owned(), false),
        ("{\"a\":1}".to_owned(), false),
        (id.to_uppercase(), false),
        (id[1..].to_owned(), false),
        (format!("{id}0"), false),
        (id.to_owned(), true),
        (HELD_MARKER.to_owned(), false),
        (format!("{HELD_MARKER}{}", &id[1..]), false),
        (format!("{HELD_MARKER}{id}\n"), false),
        (format!(" {HELD_MARKER}{id}"), false),
    ] {
        let kv = Scripted::new(&[]);
        kv.write("config", &value);
        let found = break_lock(kv.as_ref(), "config").await.unwrap_err();
        assert_eq!((found.version, found.bytes, found.may_be_lock), (1, value.len(), older));
        let lock = Lock::new(kv.clone(), "config");
        let waited = tokio::time::timeout(Duration::from_secs(60), lock.acquire_until(std::future::pending()));
        // A lock of an earlier version is waited for: to take it would be worse.
        let refused = waited.await.ok().map(|result| result.unwrap_err());
        assert_eq!(refused, (!older).then_some(LockError::NotALock(found)), "{value}");
        assert_eq!(kv.get("config").await, Ok((value, 1)));
    }
    let kv = Scripted::new(&[]);
    assert_eq!(break_lock(kv.as_ref(), "l").await, Ok(Broken::NoKey));
    assert_eq!(kv.get("l").await, Err(KVError::NoKey));
}

#[tokio::test(start_paused = true)]
async fn a_release_that_has_not_arrived_is_repeated() {
    let kv = Scripted::new(&[Fate::Answered, Fate::LostMaybe, Fate::LostMaybe]);
    let lock = Lock::new(kv.clone(), "l");
    lock.acquire().await;
    assert_eq!(lock.release().await, Released::Freed);
    assert_eq!(kv.value("l"), "");
}

#[tokio::test(start_paused = true)]
async fn a_release_that_is_given_up_can_be_called_again() {
    for fate in [Fate::Hangs, Fate::AppliedHangs] {
        let kv = Scripted::new(&[Fate::Answered, fate]);
        let lock = Lock::new(kv.clone(), "l");
        lock.acquire().await;
        tokio::time::timeout(Duration::from_secs(1), lock.release()).await.unwrap_err();
        assert_eq!(lock.release().await, Released::Freed, "{fate:?}");
        assert_eq!(kv.value("l"), "");
        assert_eq!(lock.release().await, Released::NotHeld);
    }
}
