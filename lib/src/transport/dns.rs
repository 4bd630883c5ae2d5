//! Resolves the host names of HTTP clients, with one lookup at a time for each name in the process.
//!
//! A connection normally waits for a lookup. For a name that is *kept*, such as that of a peer, it uses the last good
//! addresses at once, and lookups run in the background.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use hyper_util::client::legacy::connect::dns;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::sync::{Notify, Semaphore};
use tower_service::Service;

use crate::log::Excerpt;
use crate::sync::Mutex;

/// How long a connection waits for a lookup. This is less than `CONNECT_TIMEOUT`, whose error would not name DNS.
const WAIT_MAX: Duration = Duration::from_millis(2_900);

/// A call refreshes kept addresses of this age.
const CALL_REFRESH_AGE: Duration = Duration::from_secs(2);
/// The same for a new connection, which suggests that the server has restarted.
const CONNECT_REFRESH_AGE: Duration = Duration::from_millis(250);

/// A lookup of a kept name that takes this long is logged.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// How often the log repeats a warning about one name.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// How many names are looked up at once. Each takes a thread.
const LOOKUPS_MAX: usize = 512;

/// The resolver of all HTTP clients.
#[derive(Clone)]
pub(super) struct Resolver;

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let host = Host::named(name.as_str());
        Box::pin(async move { Ok(Box::new(host.addresses().await?.into_iter()) as Addrs) })
    }
}

/// The same for the client below reqwest.
impl Service<dns::Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = String;
    type Future = BoxFuture<'static, Result<Self::Response, String>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), String>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: dns::Name) -> Self::Future {
        let host = Host::named(name.as_str());
        Box::pin(async move { Ok(host.addresses().await?.into_iter()) })
    }
}

type Lookup = Box<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

/// A host name. Its addresses are forgotten when the last reference is dropped.
pub(super) struct Host {
    name: String,
    lookup: Lookup,
    state: Mutex<State>,
    finished: Notify,
}

#[derive(Default)]
struct State {
    is_kept: bool,
    /// The result of the last successful lookup.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup failed, if it did.
    error: Option<String>,
    /// How often the name has lost an address.
    moves: u64,
    running_since: Option<Instant>,
    finished_at: Option<Instant>,
    warned_at: Option<Instant>,
}

impl Host {
    /// Keeps the addresses of a name, and starts the first lookup.
    pub(super) fn keep(name: &str) -> Arc<Self> {
        let host = Self::named(name);
        host.state.lock().is_kept = true;
        host.note_call();
        host
    }

    /// The one host of this name in the process. It is created if nobody holds it.
    fn named(name: &str) -> Arc<Self> {
        static HOSTS: Mutex<BTreeMap<String, Weak<Host>>> = Mutex::new(BTreeMap::new());
        let mut hosts = HOSTS.lock();
        if let Some(host) = hosts.get(name).and_then(Weak::upgrade) {
            return host;
        }
        // The lookup needs a port. The HTTP client replaces 0 by that of the URL.
        let host = Self::new(name, Box::new(|name| Ok((name, 0).to_socket_addrs()?.collect())));
        hosts.retain(|_, host| host.strong_count() > 0);
        hosts.insert(name.to_owned(), Arc::downgrade(&host));
        host
    }

    fn new(name: &str, lookup: Lookup) -> Arc<Self> {
        Arc::new(Self { name: name.to_owned(), lookup, state: Mutex::default(), finished: Notify::new() })
    }

    /// Refreshes old addresses. Returns a number that changes when open connections may lead to the wrong server.
    pub(super) fn note_call(self: &Arc<Self>) -> u64 {
        let mut state = self.state.lock();
        self.refresh(&mut state, CALL_REFRESH_AGE);
        state.moves
    }

    /// The addresses for a new connection. A kept name returns its last good ones at once. Otherwise this waits for a
    /// lookup, for at most `WAIT_MAX`.
    async fn addresses(self: &Arc<Self>) -> Result<Vec<SocketAddr>, String> {
        let finished = {
            let mut state = self.state.lock();
            if state.is_kept && !state.addresses.is_empty() {
                self.refresh(&mut state, CONNECT_REFRESH_AGE);
                return Ok(state.addresses.clone());
            }
            // This comes before the lookup starts, or its wake-up could be lost.
            let finished = self.finished.notified();
            self.refresh(&mut state, Duration::ZERO);
            finished
        };
        tokio::time::timeout(WAIT_MAX, finished).await.map_err(|_| "the DNS server has not answered in time")?;
        let state = self.state.lock();
        match &state.error {
            Some(error) => Err(error.clone()),
            None => Ok(state.addresses.clone()),
        }
    }

    /// Starts a lookup, unless one is running or has finished less than `age` ago.
    fn refresh(self: &Arc<Self>, state: &mut State, age: Duration) {
        if let Some(since) = state.running_since {
            if since.elapsed() >= SLOW_AFTER {
                self.warn(state, "is slow");
            }
            return;
        }
        if state.finished_at.is_some_and(|at| at.elapsed() < age) {
            return;
        }
        match self.spawn_lookup() {
            Ok(()) => state.running_since = Some(Instant::now()),
            Err(error) => self.finish(state, Err(error)),
        }
    }

    /// Starts a lookup, which records its own result. Fails if too many are running, or if no thread can be started.
    ///
    /// A lookup cannot be cancelled. It gets its own thread, because a runtime waits for its blocking tasks to end.
    fn spawn_lookup(self: &Arc<Self>) -> io::Result<()> {
        static LOOKUPS: Semaphore = Semaphore::const_new(LOOKUPS_MAX);
        let too_many = |_| io::Error::other(format!("{LOOKUPS_MAX} DNS lookups are running already"));
        let permit = LOOKUPS.try_acquire().map_err(too_many)?;
        let host = Arc::clone(self);
        let look_up = move || {
            let found = (host.lookup)(&host.name);
            host.finish(&mut host.state.lock(), found);
            drop(permit);
        };
        std::thread::Builder::new().name("dns".to_owned()).spawn(look_up)?;
        Ok(())
    }

    /// Records the result of a lookup, and wakes the connections that wait for it.
    fn finish(&self, state: &mut State, found: io::Result<Vec<SocketAddr>>) {
        let is_slow = state.running_since.is_some_and(|since| since.elapsed() >= SLOW_AFTER);
        state.running_since = None;
        state.finished_at = Some(Instant::now());
        state.error = found.as_ref().err().map(ToString::to_string);
        match found {
            Ok(addresses) => {
                // Only a lost address is a move: open connections may still lead to it. An added one does no harm.
                if state.is_kept && state.addresses.iter().any(|old| !addresses.contains(old)) {
                    state.moves += 1;
                    tracing::info!(host = %Excerpt(&self.name), addresses = list(&addresses), "DNS has a new address");
                }
                state.addresses = addresses;
                if is_slow {
                    self.warn(state, "is slow");
                }
            }
            // Even "no such name" keeps the addresses: a name server that has lost its records says that, too.
            Err(_) => self.warn(state, "failed"),
        }
        self.finished.notify_waiters();
    }

    /// Logs trouble with a kept name. Its callers go on with the last good addresses, so they may never see an error.
    fn warn(&self, state: &mut State, trouble: &str) {
        if state.is_kept && state.warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            state.warned_at = Some(Instant::now());
            let host = Excerpt(&self.name);
            let error = state.error.as_deref();
            let using = list(&state.addresses);
            tracing::warn!(%host, error, using, "DNS lookup {trouble}");
        }
    }
}

/// The IP addresses, separated by commas, for the log.
fn list(addresses: &[SocketAddr]) -> String {
    addresses.iter().map(|address| address.ip().to_string()).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use futures_util::FutureExt;

    use super::*;

    type Answers = Sender<io::Result<Vec<SocketAddr>>>;

    /// A host whose lookups each wait for an answer from the test.
    fn host() -> (Arc<Host>, Answers) {
        let (answers, receiver) = channel();
        let receiver = Mutex::new(receiver);
        (Host::new("peer", Box::new(move |_| receiver.lock().recv().map_err(io::Error::other)?)), answers)
    }

    fn at(numbers: &[u8]) -> Vec<SocketAddr> {
        numbers.iter().map(|number| SocketAddr::from(([127, 0, 0, *number], 0))).collect()
    }

    async fn answer(host: &Arc<Host>, answers: &Answers, found: io::Result<Vec<SocketAddr>>) {
        let finished = host.finished.notified();
        host.refresh(&mut host.state.lock(), Duration::ZERO);
        answers.send(found).unwrap();
        finished.await;
    }

    #[tokio::test]
    async fn a_kept_name_uses_its_last_addresses_without_waiting() {
        let (host, answers) = host();
        host.state.lock().is_kept = true;
        for (found, used, moves) in [
            (Ok(at(&[1])), at(&[1]), 0),
            (Err(io::Error::other("no such name")), at(&[1]), 0),
            (Ok(at(&[2, 1])), at(&[2, 1]), 0),
            (Ok(at(&[2])), at(&[2]), 1),
        ] {
            answer(&host, &answers, found).await;
            assert_eq!((host.addresses().now_or_never(), host.note_call()), (Some(Ok(used)), moves));
        }
    }

    #[tokio::test]
    async fn any_other_name_waits_for_a_new_lookup() {
        let (host, answers) = host();
        answer(&host, &answers, Ok(at(&[1]))).await;
        let mut connection = Box::pin(host.addresses());
        assert_eq!(connection.as_mut().now_or_never(), None);
        answer(&host, &answers, Err(io::Error::other("no such name"))).await;
        assert_eq!(connection.await, Err("no such name".to_owned()));
    }

    #[tokio::test(start_paused = true)]
    async fn connections_share_a_lookup_that_hangs() {
        let (host, _answers) = host();
        for _ in 0..10 {
            assert_eq!(host.addresses().await, Err("the DNS server has not answered in time".to_owned()));
        }
        assert_eq!(Arc::strong_count(&host), 2, "the test and one thread");
    }
}
