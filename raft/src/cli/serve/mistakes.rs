//! Settings with which a new node would start well, and found the wrong cluster or use the wrong folder. A node that
//! has data starts with them as before.

use std::path::Path;

use traitwire::log::Excerpt;

use super::{DEFAULT_DATA, Serve};
use crate::cli::failure::Failure;
use crate::cli::help::named;
use crate::cli::variables;

impl Serve {
    /// Refuses these settings.
    pub(super) fn refuse_mistakes(&self) -> Result<(), Failure> {
        let is_alone = self.peers.is_empty() && self.join.is_none();
        for unknown in variables::unknown() {
            let is_missed = match unknown.meant.as_deref() {
                Some("PEERS" | "JOIN") => is_alone,
                Some("DATA") => self.data == Path::new(&named(DEFAULT_DATA)),
                Some(_) | None => false,
            };
            if is_missed {
                return Err(Failure::usage(format_args!("{unknown} A new node does not start with it")));
            }
        }
        if let Some(name) = self.cluster.as_ref().filter(|it| it.trim().is_empty() || it.contains(char::is_control)) {
            let name = Excerpt(name);
            return Err(Failure::usage(format_args!("--cluster: `{name}` is empty, or has a control character")));
        }
        let data = self.data.to_string_lossy();
        let mistake = match &*data {
            _ if self.data.exists() => return Ok(()),
            path if path.starts_with("~/") => "only a shell expands `~`: write the whole path",
            path if path.contains(" #") => "a comment needs a line of its own",
            path if path.contains(char::is_control) => "it has a control character",
            _ => return Ok(()),
        };
        let data = Excerpt(&data);
        Err(Failure::usage(format_args!("--data: `{data}`: {mistake}. If you mean this directory, create it first")))
    }
}
