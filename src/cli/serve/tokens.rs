//! Recognizes callers by their tokens.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch::Sender;
use traitwire::http::{HeaderMap, header};
use traitwire::log::{Excerpt, LogThrottle};
use traitwire::sync::RwLock;
use traitwire::{Bytes, Call, Code, Layer, Next, RpcError, RpcResult};
use traitwire_kv::kv_raft::raft::Caller;
use traitwire_kv::rights::Rights;
use traitwire_kv::watch::{ReadState, WatchPermit};

use crate::cli::failure::Failure;
use crate::cli::token::{Entry, Hash, Tokens, hash};

/// How often the file is read again.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often unknown tokens are logged. Callers may send any number of them.
const UNKNOWN_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A layer that recognizes callers by their tokens, and lets them do what these allow. A call without a token depends
/// on its certificate.
pub(super) struct RecognizeTokens {
    pub(super) tokens: TokenFile,
    /// Knows the owners of leases.
    pub(super) state: Arc<dyn ReadState>,
}

/// The latest usable contents of the file with the tokens.
pub(super) struct TokenFile {
    /// The tokens by their hashes.
    known: Arc<RwLock<Known>>,
    unknown_log: LogThrottle,
}

type Known = HashMap<Hash, Arc<Recognized>>;

/// A caller, and what it may do with keys. An admin may do everything.
struct Recognized {
    caller: Caller,
    rights: Rights,
    /// Ends the watches of the caller when it is dropped.
    watches: Sender<()>,
}

impl TokenFile {
    /// Reads the file now, and again when it changes.
    pub(super) fn open(path: PathBuf) -> Result<Self, Failure> {
        let seen = std::fs::read_to_string(&path).map_err(|error| error.to_string());
        let known = seen.clone().and_then(|text| read(&text));
        let known = known.map_err(|error| Failure::usage(format!("--tokens: {}: {error}", path.display())))?;
        let known = Arc::new(RwLock::new(known));
        let watched = Arc::downgrade(&known);
        // Reading may block, for a long time if the disk hangs, and no task may wait for that.
        let thread = std::thread::Builder::new().name("tokens".to_owned());
        thread.spawn(move || watch(&path, &watched, seen)).map_err(Failure::new)?;
        Ok(Self { known, unknown_log: LogThrottle::new(UNKNOWN_LOG_INTERVAL) })
    }

    fn find(&self, headers: &HeaderMap) -> RpcResult<Option<Arc<Recognized>>> {
        let Some(authorization) = headers.get(header::AUTHORIZATION) else { return Ok(None) };
        let token = authorization.to_str().ok().and_then(|text| text.split_once(' '));
        let token = token.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        let found = token.and_then(|(_, token)| self.known.read().get(&hash(token.trim())).cloned());
        if found.is_none()
            && let Some(suppressed) = self.unknown_log.permit()
        {
            tracing::warn!(suppressed, "refused a call with an unknown token");
        }
        let unknown = || {
            RpcError::new(Code::Unauthenticated, "this token is not known; the header is `Authorization: Bearer TOKEN`")
                .not_executed()
        };
        found.map(Some).ok_or_else(unknown)
    }
}

fn read(text: &str) -> Result<Known, String> {
    let recognized = |entry: Entry| {
        let name = entry.name.clone();
        let caller = if entry.admin { Caller::Admin(name) } else { Caller::Client(name) };
        let (hash, rights) = entry.into_parts();
        Some((hash?, Arc::new(Recognized { caller, rights, watches: Sender::new(()) })))
    };
    Ok(Tokens::parse(text)?.tokens.into_iter().filter_map(recognized).collect())
}

/// Reads the file again and again, as long as somebody uses its tokens.
fn watch(path: &Path, known: &Weak<RwLock<Known>>, mut seen: Result<String, String>) {
    loop {
        std::thread::sleep(CHECK_INTERVAL);
        let Some(known) = known.upgrade() else { return };
        let text = std::fs::read_to_string(path).map_err(|error| error.to_string());
        if text == seen {
            continue;
        }
        let path = path.display();
        match text.clone().and_then(|text| read(&text)) {
            Ok(mut new) => {
                keep_unchanged(&mut new, &known.read());
                tracing::info!(%path, tokens = new.len(), "the tokens have changed, and are in use");
                *known.write() = new;
            }
            Err(error) => {
                tracing::error!(%path, "the old tokens stay in use: {}", Excerpt(&error));
            }
        }
        seen = text;
    }
}

/// Takes over the tokens that have not changed, so that their watches go on.
fn keep_unchanged(new: &mut Known, old: &Known) {
    for (token, recognized) in new {
        if let Some(same) = old.get(token).filter(|it| it.caller == recognized.caller && it.rights == recognized.rights)
        {
            *recognized = Arc::clone(same);
        }
    }
}

#[traitwire::async_trait]
impl Layer for RecognizeTokens {
    async fn call(&self, mut call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        if let Some(recognized) = self.tokens.find(&call.headers)? {
            if let Caller::Client(name) = &recognized.caller {
                call.arguments = recognized.rights.check(name, &call, &*self.state).await?;
            }
            call.set_extension(recognized.caller.clone());
            if call.wants_stream() {
                call.set_extension(WatchPermit(recognized.watches.subscribe()));
            }
        }
        next.run(call).await
    }
}
