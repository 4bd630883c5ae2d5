//! Recognizes callers by their tokens.

mod reload;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch::Sender;
use traitwire::http::{Extensions, HeaderMap, HeaderValue, header};
use traitwire::log::{Excerpt, LogThrottle};
use traitwire::sync::{Mutex, RwLock};
use traitwire::{Bytes, Call, Code, Layer, Next, RpcError, RpcResult};

use crate::Caller;
use crate::WatchPermit;
use crate::access::permissions::Viewer;
use crate::cli::application::application;
use crate::cli::extras::KeyPermissions;
use crate::cli::failure::Failure;
use crate::cli::token::{Entry, Hash, hash};
use crate::program_name::program_name;

/// How often the calls of one caller with its old token are logged.
const OLD_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A layer that recognizes callers by their tokens, and lets them do what these allow. A call without a token depends
/// on its certificate.
pub(super) struct RecognizeTokens(pub(super) Arc<TokenFile>);

/// The latest usable contents of the file with the tokens.
pub(super) struct TokenFile {
    /// The tokens by their hashes.
    known: Arc<RwLock<Known>>,
    last: Mutex<Option<LastCaller>>,
    status: Arc<TokenStatus>,
}

/// What the status and the metrics of a node say about its tokens. Every caller may read those, so this names none.
#[derive(Default)]
pub(super) struct TokenStatus {
    reload_error: Mutex<Option<String>>,
    old_token_calls: AtomicU64,
}

impl TokenStatus {
    /// Why the tokens in use are not those of the file.
    pub(super) fn reload_error(&self) -> Option<String> {
        self.reload_error.lock().clone()
    }

    pub(super) fn old_token_calls(&self) -> u64 {
        self.old_token_calls.load(Ordering::Relaxed)
    }
}

/// What was found for the last call. Calls that arrive together share their headers and extensions, so the token is
/// hashed and the extensions are copied only once for all of them.
struct LastCaller {
    headers: Weak<HeaderMap>,
    extensions: Weak<Extensions>,
    hash: Hash,
    recognized: Weak<Recognized>,
    /// The extensions with the caller in them.
    extended: Arc<Extensions>,
}

type Known = HashMap<Hash, Arc<Recognized>>;

/// A caller, and what it may do. An admin may do everything.
struct Recognized {
    caller: Caller,
    entry: Entry,
    /// Its permissions for keys. `None` if the application has no keys, or if the token names only methods.
    keys: Option<Box<dyn KeyPermissions>>,
    /// Closes the streams of the caller when it is dropped.
    watches: Sender<()>,
    /// Whether a rotation has replaced the token. This changes while the caller's streams stay open.
    is_old: AtomicBool,
    old_log: LogThrottle,
}

impl Recognized {
    /// Prepares an entry of the token file for checking calls. It gets no permissions for keys if the application has
    /// no keys, or if the entry names only methods. Then the permissions for methods alone decide.
    fn new(entry: Entry) -> Self {
        let name = entry.name.clone();
        let caller = if entry.admin { Caller::Admin(name) } else { Caller::Client(name) };
        // `read` and `write` are the prefixes of the keys that the token may use, and `allow` has its methods.
        let names_keys = !entry.read.is_empty() || !entry.write.is_empty();
        let names_only_methods = !entry.allow.is_empty() && !names_keys;
        let keys = match application().extras.key_permissions {
            Some(make) if !names_only_methods => Some(make(entry.read.clone(), entry.write.clone())),
            Some(_) | None => None,
        };
        let is_old = AtomicBool::new(entry.old);
        Self { caller, entry, keys, watches: Sender::new(()), is_old, old_log: LogThrottle::new(OLD_LOG_INTERVAL) }
    }

    /// Whether the caller could be allowed this method, given the right arguments. This only decides which MCP tools
    /// it is shown; `check` decides about each call.
    fn may_try(&self, call: &Call) -> bool {
        let Entry { name, allow, admin, viewer, read, write, .. } = &self.entry;
        if *viewer {
            return Viewer::check(call).is_ok();
        }
        // `read` and `write` are prefixes of keys. One for writing also allows reading.
        let has_fitting_prefix = !write.is_empty() || (call.is_read_only() && !read.is_empty());
        let may_use_keys = self.keys.is_some() && has_fitting_prefix;
        *admin || may_use_keys || allow.check(name, call, &application().services).is_ok()
    }

    /// Refuses a call that this client may not make. A permission for the method is enough. Without one, the
    /// permissions for keys decide. Returns the arguments with which the call goes on, because those permissions may
    /// rewrite them, as the store does to confine a caller to its own leases.
    async fn check(&self, call: &Call) -> RpcResult<Bytes> {
        let Entry { name, allow, viewer, .. } = &self.entry;
        if *viewer {
            Viewer::check(call)?;
            return Ok(call.arguments.clone());
        }
        let check_method = || allow.check(name, call, &application().services);
        let Some(keys) = &self.keys else {
            check_method()?;
            return Ok(call.arguments.clone());
        };
        // `allow` is empty if the token has no permissions for methods.
        if !allow.is_empty() && check_method().is_ok() {
            return Ok(call.arguments.clone());
        }
        keys.check(name, call).await
    }
}

impl TokenFile {
    /// Reads the file, and starts a thread that reads it again when it changes, until the result is dropped.
    pub(super) fn open(path: PathBuf) -> Result<Self, Failure> {
        let seen = traitwire_schema::text::read(&path).map_err(|error| error.to_string());
        let known = seen.clone().and_then(|text| reload::parse(&text));
        let remedy = format!("name a readable file that `{} token add` has written", program_name());
        let known =
            known.map_err(|error| Failure::usage(format!("--tokens: {}: {error}; {remedy}", path.display())))?;
        let known = Arc::new(RwLock::new(known));
        let watched = Arc::downgrade(&known);
        let status = Arc::new(TokenStatus::default());
        let reported = Arc::clone(&status);
        // Reading may block, for a long time if the disk hangs, and no task may wait for that.
        let thread = std::thread::Builder::new().name("tokens".to_owned());
        thread.spawn(move || reload::watch(&path, &watched, &reported, seen)).map_err(Failure::new)?;
        Ok(Self { known, last: Mutex::default(), status })
    }

    pub(super) fn status(&self) -> Arc<TokenStatus> {
        Arc::clone(&self.status)
    }

    /// Whether the headers have a token. Fails for one that is not known.
    pub(super) fn knows_caller(&self, headers: &HeaderMap) -> RpcResult<bool> {
        Ok(self.find(headers)?.is_some())
    }

    /// Shows the operator that removing the old token of a rotation would lock a caller out.
    fn note_old_token(&self, recognized: &Recognized) {
        self.status.old_token_calls.fetch_add(1, Ordering::Relaxed);
        if let Some(suppressed) = recognized.old_log.permit() {
            tracing::warn!(suppressed, "`{}` still calls with its old token", Excerpt(&recognized.entry.name));
        }
    }

    /// Finds the caller by its token, and adds it to the extensions of the call. `None` if there is no token.
    /// Fails for a token that is not known.
    fn recognize(&self, call: &mut Call) -> RpcResult<Option<Arc<Recognized>>> {
        // Calls that arrive together share their headers and extensions, so they reuse what was found for the last one.
        let mut last = self.last.lock();
        if let Some(last) = &*last
            && is_same(&last.headers, &call.headers)
            && is_same(&last.extensions, &call.extensions)
            // The token may have been removed or changed since.
            && let Some(recognized) = self.known.read().get(&last.hash)
            && is_same(&last.recognized, recognized)
        {
            call.extensions = Arc::clone(&last.extended);
            return Ok(Some(Arc::clone(recognized)));
        }
        let Some((hash, recognized)) = self.find(&call.headers)? else { return Ok(None) };
        // The next call is compared with this one as it arrived, before the caller is added.
        let headers = Arc::downgrade(&call.headers);
        let extensions = Arc::downgrade(&call.extensions);
        call.set_extension(recognized.caller.clone());
        if recognized.entry.viewer {
            call.set_extension(Viewer);
        }
        let extended = Arc::clone(&call.extensions);
        *last = Some(LastCaller { headers, extensions, hash, recognized: Arc::downgrade(&recognized), extended });
        Ok(Some(recognized))
    }

    /// Looks up the token in the headers. `None` without an `Authorization` header, and an error for an unknown one.
    fn find(&self, headers: &HeaderMap) -> RpcResult<Option<(Hash, Arc<Recognized>)>> {
        let Some(authorization) = headers.get(header::AUTHORIZATION) else { return Ok(None) };
        if let Some(token) = bearer_token(authorization) {
            let hash = hash(token);
            if let Some(recognized) = self.known.read().get(&hash) {
                return Ok(Some((hash, Arc::clone(recognized))));
            }
        }
        let message = "this token is not known; the header is `Authorization: Bearer TOKEN`";
        Err(RpcError::new(Code::Unauthenticated, message).not_executed())
    }
}

/// The `TOKEN` of `Bearer TOKEN`.
fn bearer_token(authorization: &HeaderValue) -> Option<&str> {
    let (scheme, token) = authorization.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") { Some(token.trim()) } else { None }
}

/// Whether both point to the same value. A weak pointer keeps its address from being reused, and its value from being
/// changed in place.
fn is_same<T>(weak: &Weak<T>, strong: &Arc<T>) -> bool {
    std::ptr::eq(weak.as_ptr(), Arc::as_ptr(strong))
}

#[traitwire::async_trait]
impl Layer for RecognizeTokens {
    async fn call(&self, mut call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        if let Some(recognized) = self.0.recognize(&mut call)? {
            if recognized.is_old.load(Ordering::Relaxed) {
                self.0.note_old_token(&recognized);
            }
            if !recognized.entry.admin {
                // This refuses a forbidden call. For an allowed one, it returns the arguments to go on with.
                call.arguments = recognized.check(&call).await?;
            }
            if call.wants_stream() {
                // With this, the stream closes when the token is changed or removed.
                call.set_extension(WatchPermit(recognized.watches.subscribe()));
            }
        }
        next.run(call).await
    }

    fn lists_tool(&self, call: &mut Call) -> RpcResult<bool> {
        Ok(self.0.recognize(call)?.is_none_or(|recognized| recognized.may_try(call)))
    }

    /// The permissions are checked on everything that a call wraps.
    fn sees_wrapped_calls(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_call_never_inherits_the_caller_of_the_one_before() {
        let file = TokenFile { known: Arc::default(), last: Mutex::default(), status: Arc::default() };
        let grant = |token: &str, caller: &Caller| {
            let recognized = Recognized { caller: caller.clone(), ..Recognized::new(Entry::default()) };
            file.known.write().insert(hash(token), Arc::new(recognized))
        };
        let caller = |call: &Call| {
            let mut call = call.clone();
            file.recognize(&mut call).map(|_| call.extensions.get::<Caller>().cloned()).map_err(|error| error.code())
        };
        let admin = Caller::Admin("ada".to_owned());
        let client = Caller::Client("bob".to_owned());
        grant("a", &admin);
        grant("b", &client);
        let mut call = Call::new("get", "{}");
        for (token, expected) in [("Bearer b", &client), ("Bearer a", &admin)] {
            call.set_header(header::AUTHORIZATION, token.parse().unwrap());
            assert_eq!([caller(&call), caller(&call)], [Ok(Some(expected.clone())), Ok(Some(expected.clone()))]);
            assert_eq!(caller(&Call::new("get", "{}")), Ok(None));
        }
        // A call that is still under way keeps the old rights alive.
        let _old = grant("a", &client);
        assert_eq!(caller(&call), Ok(Some(client)));
        let _removed = file.known.write().remove(&hash("a"));
        assert_eq!(caller(&call), Err(Code::Unauthenticated));
    }
}
