//! The thread that takes a changed token file into use.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use traitwire::log::Excerpt;
use traitwire::sync::RwLock;

use super::{Known, Recognized, TokenStatus};
use crate::cli::token::{Entry, Tokens};

/// How often the file is read again.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Parses the text of the file.
pub(super) fn parse(text: &str) -> Result<Known, String> {
    let recognized = |entry: Entry| Some((entry.hash()?, Arc::new(Recognized::new(entry))));
    Ok(Tokens::parse(text)?.tokens.into_iter().filter_map(recognized).collect())
}

/// Polls the file as long as somebody uses its tokens. `seen` is its last text, or the error of the last read, so that
/// each change is applied or logged once.
pub(super) fn watch(path: &Path, known: &Weak<RwLock<Known>>, status: &TokenStatus, mut seen: Result<String, String>) {
    loop {
        std::thread::sleep(CHECK_INTERVAL);
        let Some(known) = known.upgrade() else { return };
        let text = traitwire_schema::text::read(path).map_err(|error| error.to_string());
        if text == seen {
            continue;
        }
        let path = path.display();
        match text.clone().and_then(|text| parse(&text)) {
            Ok(mut new) => {
                keep_unchanged(&mut new, &known.read());
                let tokens = new.len();
                *known.write() = new;
                *status.reload_error.lock() = None;
                tracing::info!(%path, tokens, "the tokens have changed, and are in use");
            }
            Err(error) => {
                tracing::error!(%path, "the old tokens stay in use: {}", Excerpt(&error));
                // The error of a parser quotes the file, into which somebody may have pasted a token.
                let cause = if text.is_ok() { "it is not valid, as the log explains" } else { &error };
                *status.reload_error.lock() = Some(format!("{path}: {cause}"));
            }
        }
        seen = text;
    }
}

/// Reuses the `old` value of each token that has not changed. Dropping that value would close its caller's streams.
fn keep_unchanged(new: &mut Known, old: &Known) {
    for (token, recognized) in new {
        if let Some(same) = old.get(token)
            && same.entry.grants_the_same_as(&recognized.entry)
        {
            same.is_old.store(recognized.entry.old, Ordering::Relaxed);
            *recognized = Arc::clone(same);
        }
    }
}
