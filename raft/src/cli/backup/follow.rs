//! `backup --follow`: runs the archiver with the endpoints and the signals of the command.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use traitwire::RpcClient;

use super::sources::failed;
use crate::archive::archiver::{Connector, Settings, Trouble, follow};
use crate::archive::record::Keep;
use crate::cli::archive::on_disk;
use crate::cli::arguments::Endpoints;
use crate::cli::failure::Failure;
use crate::cli::signals::Signals;

/// How often the file of the token is read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Clients are kept for their connections. Members come and go, so there is a bound.
const CLIENTS_MAX: usize = 64;

/// Makes clients with the token that its file has now. They notice new certificates by themselves.
struct Reloading(RefCell<Loaded>);

struct Loaded {
    endpoints: Endpoints,
    read_at: Instant,
    clients: BTreeMap<String, RpcClient>,
}

impl Connector for Reloading {
    fn urls(&self) -> Vec<String> {
        self.0.borrow().endpoints.urls().cloned().collect()
    }

    fn client(&self, url: &str) -> RpcClient {
        let Loaded { endpoints, read_at, clients } = &mut *self.0.borrow_mut();
        if read_at.elapsed() >= RELOAD_INTERVAL {
            *read_at = Instant::now();
            if endpoints.reload_token() {
                tracing::info!("the token has changed, and is in use");
                clients.clear();
            }
        }
        if clients.len() >= CLIENTS_MAX {
            clients.clear();
        }
        clients.entry(url.to_owned()).or_insert_with(|| endpoints.client_until(url, None)).clone()
    }
}

/// Runs until a signal arrives. Fails if the nodes refuse the first call, or if the last calls may be missing.
pub(super) async fn run(directory: &Path, keep: Option<Keep>, endpoints: &Endpoints) -> Result<(), Failure> {
    endpoints.refuse_foreign()?;
    let mut signals = Signals::new().map_err(Failure::new)?;
    let name = std::path::absolute(directory).map_err(Failure::new)?.display().to_string();
    let settings = Settings { archive: on_disk(directory), keep, name };
    let loaded = Loaded { endpoints: endpoints.clone(), read_at: Instant::now(), clients: BTreeMap::new() };
    let connector = Reloading(RefCell::new(loaded));
    let followed = Box::pin(follow(settings, &connector, async || _ = signals.next().await)).await;
    followed.map_err(|trouble| match trouble {
        Trouble::Node { url, error } => failed(&url, &error),
        Trouble::NoNode => Failure::usage("--endpoints names no node"),
        Trouble::Unproven(_) => Failure::new(format!("{trouble}. `backup verify` shows what it has")),
        trouble => Failure::new(format!("the archive may lack the last calls: {trouble}")),
    })
}
