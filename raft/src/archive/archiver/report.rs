//! Tells the nodes what the archive is proven to restore, for their metrics and for `status`.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::shared::Archiver;
use super::stock::Stock;
use crate::archive::coverage::Reading;
use crate::services::backup::{ArchiveReach, ArchiveReport, Backup as _, BackupStub};

const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// An archive that lacks older calls than this is behind.
const CURRENT_AGE_MS_MAX: u64 = 10_000;

pub(super) fn age_ms(time: Instant) -> u64 {
    u64::try_from(time.elapsed().as_millis()).unwrap_or(u64::MAX)
}

impl Archiver<'_> {
    pub(super) async fn keep_reporting(&self) -> Infallible {
        loop {
            sleep(REPORT_INTERVAL).await;
            let report = match self.take_stock(Reading::Changed).await {
                Ok(stock) => self.report(stock.as_ref()),
                Err(error) => ArchiveReport { problem: Some(error.to_string()), ..self.report(None) },
            };
            self.send(&report).await;
        }
    }

    pub(super) fn report(&self, stock: Option<&Stock>) -> ArchiveReport {
        let proof = stock.and_then(Stock::proof);
        let reach = proof.map(|(revision, read_index)| ArchiveReach { revision, age_ms: age_ms(read_index.asked_at) });
        // The log counts as failing until its next file, which an idle cluster does not need.
        let is_behind = reach.is_none_or(|reach| reach.age_ms > CURRENT_AGE_MS_MAX);
        let log_problem = if let Some(rivalry) = self.rivalry() {
            Some(rivalry.to_string())
        } else if let Some(file) = stock.and_then(|stock| stock.contradiction.as_ref()) {
            Some(file.to_string())
        } else if is_behind {
            self.log_problem.borrow().clone()
        } else {
            None
        };
        ArchiveReport {
            name: self.name.clone(),
            reach,
            backup_time_ms: stock.and_then(|stock| stock.base).map(|base| base.time_ms),
            gap_age_ms: self.last_gap.get().map(age_ms),
            fork_age_ms: self.last_fork.get().map(age_ms),
            problem: log_problem.or_else(|| self.backup_problem.borrow().clone()),
            is_last: false,
            sent_ms: None,
        }
    }

    /// Each node gets it, so that it outlasts the restart of one. A failure is left to the next report.
    pub(super) async fn send(&self, report: &ArchiveReport) {
        let send_to = async |url: String| {
            let node = BackupStub::new(self.nodes.client(&url));
            let sent_ms = self.nodes.sources.borrow().clock_of(&url, Instant::now());
            node.report_archive(ArchiveReport { sent_ms, ..report.clone() }).await.is_ok()
        };
        let fork = self.last_fork.get();
        let urls = self.nodes.answering(self.with_followed(|followed| followed.cluster_id));
        let is_received = join_all(urls.into_iter().map(send_to)).await.contains(&true);
        if is_received && fork > self.reported_fork.get() {
            self.reported_fork.set(fork);
            self.tidy_now.notify_one();
        }
    }

    pub(super) fn has_unreported_fork(&self) -> bool {
        self.last_fork.get() > self.reported_fork.get()
    }
}
