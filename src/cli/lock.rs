//! `traitwire lock NAME -- COMMAND…`: runs a command while holding a lock.

mod command;
mod list;
mod signals;
mod terminal;

use std::ffi::OsString;
use std::time::Duration;

use signal_hook::consts::SIGTSTP;
use tokio::time::{Instant, timeout, timeout_at};
use traitwire::log::Excerpt;
use traitwire_kv::call::CallError;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::lock::{Broken, LeasedLock, LockError, LockGuard, NotALock, Released};

use self::command::{Event, GRACE, OWN_FAILURE, Running, Suspension, own_failure};
use self::signals::Signals;
use self::terminal::from_background;
use super::arguments::{Endpoints, Store, lock_name, seconds, seconds_or_zero};
use super::failure::{Failure, MAYBE};
use super::output::note;

/// The exit code if the lock was lost or could no longer be confirmed (`EX_TEMPFAIL` in sysexits.h).
const LOST: u8 = 75;
/// How long the first call to the store may take.
const REACH_TIME: Duration = Duration::from_secs(5);
/// How often the lock is confirmed. A broken lock must be noticed within 10 s.
const CONFIRM_EVERY: Duration = Duration::from_secs(2);
/// The lock counts as lost if it cannot be confirmed for this long.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(30);
/// How long the release may take after a signal or a lost lock.
const HASTY_RELEASE_TIME: Duration = Duration::from_secs(5);

/// Run a command while holding a distributed lock.
///
/// Waits until the lock is free, runs the command, and releases the lock when all its processes have exited: those
/// of its process group, which a process leaves with `setsid`.
///
/// The lock is the key NAME of the store, which exists while somebody holds it. A key with a value of your own is
/// refused, even if the value is empty.
///
/// Fencing: the environment variable TRAITWIRE_LOCK_TOKEN contains a number that grows with each acquisition. A
/// resource that refuses numbers smaller than the last one is safe from commands that have lost the lock without
/// noticing.
///
/// Lost locks: the lock is confirmed every 2 s. If it was broken, the command gets TERM, and KILL 5 s later. The same
/// happens if the store cannot be reached, early enough for the command to exit before anybody else can get the lock.
/// If `lock` is killed by KILL, the command keeps running, and the lock is free after --ttl; only fencing protects
/// against that.
///
/// Signals: HUP, INT, QUIT and TERM are forwarded to the command. `lock` waits until the command has exited, releases
/// the lock and exits with 128 + n for signal n. A signal during the wait for the lock ends the wait. USR1, USR2 and
/// ALRM are only forwarded. HUP is ignored under nohup. Ctrl-Z suspends `lock` and the command, and the lock is not
/// renewed meanwhile; the command continues only if it is still held.
///
/// Exit codes: the code of the command, or 128 + n if signal n has killed the command or was sent to `lock`; 2 wrong
/// usage; 5 --break may or may not have freed the lock; 75 the lock was lost or could not be confirmed; 125 `lock`
/// itself failed; 126 the command cannot be executed; 127 the command was not found.
#[derive(clap::Args)]
pub(super) struct LockCommand {
    /// The name of the lock: a key of 1 to 65,500 bytes.
    #[arg(value_parser = lock_name, required_unless_present = "list")]
    name: Option<String>,
    /// List the locks whose names begin with NAME, or all. Each line has a name, the token and the lease of the holder,
    /// and the leases of the waiters in their order.
    #[arg(long, conflicts_with_all = ["break_it", "command"])]
    list: bool,
    /// With --list: print a JSON object for each lock.
    #[arg(long, conflicts_with_all = ["break_it", "command"])]
    json: bool,
    /// Free the lock without running a command. If somebody holds it, their command is stopped, but the next holder's
    /// command may start before that.
    #[arg(long = "break", conflicts_with = "command")]
    break_it: bool,
    /// How long the lock stays held if `lock` can no longer renew it, such as 30 or 1m; at least 10 s.
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = ttl)]
    ttl: Duration,
    /// How long to wait while somebody else has the lock, such as 30, 1.5 or 500ms; 0 takes it only if it is free. By
    /// default there is no limit while the store answers. With --break: how long to wait for the store.
    #[arg(long, value_name = "SECONDS", value_parser = seconds_or_zero)]
    timeout: Option<Duration>,
    #[command(flatten)]
    endpoints: Endpoints,
    /// The command to run, and its arguments.
    #[arg(last = true, required_unless_present_any = ["break_it", "list"])]
    command: Vec<OsString>,
}

impl LockCommand {
    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    /// Lists locks, breaks one, or runs the command under one, and returns the exit code. Without `--timeout`, the wait
    /// for the lock has no limit.
    pub(super) async fn run(self) -> Result<u8, Failure> {
        if self.list {
            return list::print(&self.endpoints.kv_within(REACH_TIME), self.name(), self.json).await;
        }
        // This comes first, so that no signal ends this process while it may hold the lock.
        let mut signals = Signals::listen().map_err(|error| own_failure(format!("cannot receive signals: {error}")))?;
        let began = Instant::now();
        let client = self.endpoints.kv();
        tokio::select! {
            reached = self.reach(&client) => reached?,
            signal = signals.termination() => return Ok(signals::exit_code(signal)),
        }
        let lock = LeasedLock::new(client, self.name(), self.ttl);
        if self.break_it {
            return self.break_it(&lock).await;
        }
        let guard = match self.acquire(&lock, &mut signals, began).await? {
            Ok(guard) => guard,
            Err(signal) => return Ok(signals::exit_code(signal)),
        };
        let running = match Running::start(&self.command, guard.token(), &signals) {
            Ok(running) => running,
            Err(failure) => {
                self.release(guard, &mut signals, None, HASTY_RELEASE_TIME).await;
                return Err(failure);
            }
        };
        self.hold(guard, running, &mut signals).await
    }

    /// Checks that the store answers within `REACH_TIME`, or within the `--timeout` of a `--break` if that is shorter.
    /// Without this check, an unreachable store would look like a long wait for the lock.
    async fn reach(&self, client: &ClusterKvClient) -> Result<(), Failure> {
        let time = self.break_time().map_or(REACH_TIME, |time| time.min(REACH_TIME));
        match client.try_get(self.name(), time).await {
            // A refusal such as "no such key" is an answer too.
            Ok(_) | Err(CallError::Kv(_) | CallError::OtherVersion { .. }) => Ok(()),
            Err(CallError::Rpc(error)) => Err(own_failure(error)),
        }
    }

    /// The time limit of `--break`, which waits for no holder. Only there does `--timeout` limit calls to the store.
    fn break_time(&self) -> Option<Duration> {
        if !self.break_it {
            return None;
        }
        self.timeout.filter(|time| !time.is_zero())
    }

    /// Waits for the lock until `--timeout` after `began`, or without a limit. Returns `Ok(Ok(guard))` with the lock,
    /// and `Ok(Err(signal))` if a termination signal has ended the wait.
    async fn acquire(
        &self,
        lock: &LeasedLock,
        signals: &mut Signals,
        began: Instant,
    ) -> Result<Result<LockGuard, i32>, Failure> {
        let mut signalled = None;
        let cancelled = async { signalled = Some(signals.termination().await) };
        let time = self.timeout.map_or(Duration::MAX, |time| time.saturating_sub(began.elapsed()));
        let acquired = lock.acquire_within_or_until(time, cancelled).await;
        let name = Excerpt(self.name());
        match (acquired, signalled) {
            (Ok(guard), _) => Ok(Ok(guard)),
            // The attempt could not revoke its lease, so it may hold the lock until that expires.
            (Err(LockError::Unsettled), signal) => {
                note(format_args!(
                    "traitwire: stopped waiting for the lock `{name}` while the store did not answer; it may stay held \
                     for {:?}",
                    self.ttl
                ));
                match signal {
                    Some(signal) => Ok(Err(signal)),
                    None => Err(Failure::silent(OWN_FAILURE)),
                }
            }
            (Err(_), Some(signal)) => Ok(Err(signal)),
            (Err(LockError::Busy), None) => Err(own_failure(match self.timeout.filter(|time| !time.is_zero()) {
                Some(time) => format!("the lock `{name}` did not become free within {time:?}"),
                None => format!("the lock `{name}` is not free"),
            })),
            (Err(LockError::NotALock(error)), None) => Err(own_failure(hint(&error))),
            (Err(error @ (LockError::Cancelled | LockError::NoAnswer | LockError::Refused(_))), None) => {
                Err(own_failure(format!("cannot wait for the lock `{name}`: {error}")))
            }
        }
    }

    /// Waits until the command has exited, or stops it if the lock is lost. Then releases the lock.
    ///
    /// Returns the exit code of `lock`: that of a termination signal if there was one, else `LOST` unless the lock was
    /// certainly held to the end, else that of the command.
    async fn hold(&self, guard: LockGuard, mut running: Running, signals: &mut Signals) -> Result<u8, Failure> {
        let mut signalled = None;
        let ended = supervise(&guard, &mut running, signals, &mut signalled).await;
        let name = Excerpt(self.name());
        // After a signal or a loss, `lock` should exit soon, so it waits only briefly for the release. Otherwise it
        // waits as long as it would for a confirmation of the lock.
        let (code, release_time) = match ended {
            Ok(code) if signalled.is_some() => (code, HASTY_RELEASE_TIME),
            Ok(code) => (code, UNCONFIRMED_MAX),
            Err(loss) => {
                // The command may have the terminal. `from_background` keeps this output from suspending `lock`.
                from_background(|| note(format_args!("traitwire: {}: stopping the command", loss.text(&name))));
                running.stop(signals, &mut signalled).await;
                if matches!(loss, Loss::Taken) {
                    // The store has confirmed the loss, so this only cleans up, and its result does not matter. A lock
                    // that is merely unconfirmed may still be held, and gets the usual release below.
                    let _ = timeout(HASTY_RELEASE_TIME, guard.release()).await;
                    return Ok(signalled.map_or(LOST, signals::exit_code));
                }
                (LOST, HASTY_RELEASE_TIME)
            }
        };
        let released = self.release(guard, signals, signalled, release_time).await;
        if let Some(signal) = released.signalled {
            return Ok(signals::exit_code(signal));
        }
        Ok(if released.is_certain { code } else { LOST })
    }

    /// Releases the lock, and prints a note if it was lost or the store does not answer. Waits for at most `time`, and
    /// for at most `HASTY_RELEASE_TIME` after a new termination signal. `signalled` is an earlier such signal, if any.
    async fn release(
        &self,
        guard: LockGuard,
        signals: &mut Signals,
        signalled: Option<i32>,
        time: Duration,
    ) -> Release {
        let name = Excerpt(self.name());
        let mut released = std::pin::pin!(timeout(time, guard.release()));
        let mut signalled_now = None;
        let outcome = tokio::select! {
            outcome = &mut released => outcome.ok(),
            signal = signals.termination() => {
                signalled_now = Some(signal);
                match timeout(HASTY_RELEASE_TIME, released).await {
                    Ok(Ok(outcome)) => Some(outcome),
                    // One of the two time limits has passed.
                    Ok(Err(_)) | Err(_) => None,
                }
            }
        };
        match outcome {
            Some(Released::Freed) => {}
            Some(Released::Lost | Released::NotHeld) => {
                note(format_args!("traitwire: the lock `{name}` was lost while the command was running"));
            }
            None => note(format_args!(
                "traitwire: the store does not answer; the lock `{name}` may stay held for {:?}",
                self.ttl
            )),
        }
        Release { is_certain: outcome == Some(Released::Freed), signalled: signalled.or(signalled_now) }
    }

    /// Releases the lock regardless of its holder (`--break`). Prints whether it was held.
    async fn break_it(&self, lock: &LeasedLock) -> Result<u8, Failure> {
        let name = Excerpt(self.name());
        let time = self.break_time().unwrap_or(UNCONFIRMED_MAX);
        // The outer result is that of the time limit, and the inner one the answer of the store.
        match timeout(time, lock.break_lock()).await {
            Ok(Ok(Broken::WasHeld)) => note(format_args!("the lock `{name}` was held and is now free")),
            Ok(Ok(Broken::WasFree | Broken::NoKey)) => note(format_args!("nobody holds the lock `{name}`")),
            Ok(Err(LockError::NotALock(error))) => return Err(own_failure(hint(&error))),
            Ok(Err(error)) => return Err(own_failure(error)),
            Err(_) => {
                return Err(Failure::with_code(
                    MAYBE,
                    format!("no answer within {time:?}: the lock `{name}` may or may not be free"),
                ));
            }
        }
        Ok(0)
    }
}

/// How a release ended.
struct Release {
    /// Whether the lock was certainly held until its release.
    is_certain: bool,
    /// The first termination signal that `lock` has received, before or during the release.
    signalled: Option<i32>,
}

/// Why a lock counts as lost.
enum Loss {
    /// The store says that this process no longer holds it.
    Taken,
    /// The store has not confirmed it, or renewed its lease, in time.
    Unconfirmed,
}

impl Loss {
    fn text(&self, name: &Excerpt<'_>) -> String {
        match self {
            Self::Taken => format!("the lock `{name}` was lost"),
            Self::Unconfirmed => format!("the lock `{name}` could not be renewed in time"),
        }
    }
}

/// Forwards signals and handles Ctrl-Z until the command has exited, and returns its exit code. Fails once the lock is
/// lost, and leaves it to the caller to stop the command. Stores the first termination signal in `signalled`.
async fn supervise(
    guard: &LockGuard,
    running: &mut Running,
    signals: &mut Signals,
    signalled: &mut Option<i32>,
) -> Result<u8, Loss> {
    let mut lost = std::pin::pin!(lost(guard));
    loop {
        let suspension = tokio::select! {
            // Signals come first: one that has also reached the command may be the reason for its end.
            biased;
            signal = signals.next() => {
                running.forward(signal, signalled);
                // `forward` skips Ctrl-Z, which leads to the suspension below.
                if signal != SIGTSTP {
                    continue;
                }
                Suspension::OwnProcess
            }
            event = running.next() => match event {
                Event::Exited(code) => return Ok(code),
                Event::Suspended => Suspension::WholeJob,
            },
            loss = &mut lost => return Err(loss),
        };
        // This stops `lock` too, until the shell continues it.
        running.suspend(suspension);
        // The lease was not renewed during the suspension, so the command continues only if the lock is still held.
        let is_held = tokio::select! {
            biased;
            loss = &mut lost => return Err(loss),
            is_held = guard.confirm() => is_held,
        };
        if !is_held {
            return Err(Loss::Taken);
        }
        running.resume();
    }
}

/// Waits until the lock is lost, or could be lost before the command can be stopped.
async fn lost(guard: &LockGuard) -> Loss {
    tokio::select! {
        loss = unconfirmed(async || guard.confirm().await) => loss,
        // Stopping the command may take `GRACE`, so it must begin that long before the lease may expire.
        () = guard.lease().ends_within(GRACE) => Loss::Unconfirmed,
    }
}

/// Keeps calling `confirm`, which asks the store whether the lock is still held. Returns only once the answer is no, or
/// the last yes is `UNCONFIRMED_MAX` old.
async fn unconfirmed(confirm: impl AsyncFn() -> bool) -> Loss {
    let mut confirmed = Instant::now();
    loop {
        tokio::time::sleep(CONFIRM_EVERY).await;
        let asked = Instant::now();
        match timeout_at(confirmed + UNCONFIRMED_MAX, confirm()).await {
            Ok(true) => confirmed = asked,
            Ok(false) => return Loss::Taken,
            Err(_) => return Loss::Unconfirmed,
        }
    }
}

/// Checks `--ttl`: the command needs time to end before the lock does.
fn ttl(text: &str) -> Result<Duration, String> {
    let ttl = seconds(text).map_err(|error| error.to_string())?;
    let least = 2 * GRACE;
    if ttl < least { Err(format!("it must be at least {} s", least.as_secs())) } else { Ok(ttl) }
}

/// The message for a key that is not a lock. If it may be a lock of another kind, the message says how to remove it.
fn hint(error: &NotALock) -> String {
    if !error.may_be_lock {
        return error.to_string();
    }
    let NotALock { name, version, .. } = error;
    format!(
        "{error}; it may be a lock of another kind: if you are sure, free it with \
         `traitwire kv delete '{}' --version {version}`",
        Excerpt(name)
    )
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use traitwire::{KVError, KvClient, Version};
    use traitwire_kv::lock::{Lock, break_lock};

    use super::*;

    /// A store of one key that can be out of reach for some time.
    #[derive(Default)]
    struct OneKey {
        key: Mutex<(String, Version)>,
        gone_until: Mutex<Option<Instant>>,
    }

    impl OneKey {
        async fn reach(&self) {
            let until = *self.gone_until.lock().expect("no test panics under the lock");
            if let Some(until) = until {
                tokio::time::sleep_until(until).await;
            }
        }
    }

    #[traitwire::async_trait]
    impl KvClient for OneKey {
        async fn get(&self, _key: &str) -> Result<(String, Version), KVError> {
            self.reach().await;
            Ok(self.key.lock().expect("no test panics under the lock").clone())
        }

        async fn put(&self, _key: &str, value: &str, version: Version) -> Result<(), KVError> {
            self.reach().await;
            let mut key = self.key.lock().expect("no test panics under the lock");
            if key.1 != version {
                return Err(KVError::Version);
            }
            *key = (value.to_owned(), version + 1);
            Ok(())
        }
    }

    /// Makes the store unreachable for some time. Returns how long the lock counts as held, and whether it was taken.
    async fn lost_after(gone: Option<Duration>, is_broken: bool) -> (Duration, bool) {
        let kv = Arc::new(OneKey::default());
        let lock = Lock::new(kv.clone(), "l");
        lock.acquire().await;
        let began = Instant::now();
        // Some confirmations succeed first.
        tokio::select! {
            _ = unconfirmed(async || lock.confirm().await) => panic!("a held lock counts as lost"),
            () = tokio::time::sleep(Duration::from_secs(600)) => {}
        }
        let since = Instant::now();
        assert!(since - began >= Duration::from_secs(600));
        if is_broken {
            break_lock(kv.as_ref(), "l").await.expect("it is a lock");
        }
        *kv.gone_until.lock().expect("no test panics under the lock") = gone.map(|gone| since + gone);
        let loss = timeout(Duration::from_secs(120), unconfirmed(async || lock.confirm().await)).await;
        (since.elapsed(), matches!(loss, Ok(Loss::Taken)))
    }

    #[tokio::test(start_paused = true)]
    async fn a_lock_counts_as_lost_in_time_and_not_before() {
        let seconds = Duration::from_secs;
        // Broken: noticed within 10 s.
        let (after, is_taken) = lost_after(None, true).await;
        assert!(after < seconds(10) && is_taken, "{after:?}");
        // Out of reach for less than 30 s: still held, or broken meanwhile.
        assert_eq!(lost_after(Some(seconds(29)), false).await, (seconds(120), false));
        let (after, is_taken) = lost_after(Some(seconds(25)), true).await;
        assert!((seconds(25)..seconds(26)).contains(&after) && is_taken, "{after:?}");
        // For longer: not certain any more.
        let (after, is_taken) = lost_after(Some(seconds(3_600)), false).await;
        assert!((seconds(30)..seconds(31)).contains(&after) && !is_taken, "{after:?}");
    }
}
