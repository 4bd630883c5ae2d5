//! Ends an archiver. An operator who is about to restore relies on its exit code, so that must be proven.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::followed::Run;
use super::report::age_ms;
use super::shared::Archiver;
use super::sources::ReadIndex;
use super::trouble::{Lack, Trouble};
use crate::archive::coverage::Reading;
use crate::archive::error::ArchiveError;
use crate::rules;
use crate::services::backup::{ArchiveReach, ArchiveReport};

/// How long the last calls may take to arrive, and then a backup if the files need one.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// How long the check of the last calls is waited for. A restore can do without it, but then warns.
const CHECK_WAIT_MAX: Duration = Duration::from_secs(3);

const PAUSE: Duration = Duration::from_millis(100);

impl Archiver<'_> {
    /// Waits for a signal, and then until the calls up to then can be restored.
    pub(super) async fn stop_after(&self, mut signal: impl AsyncFnMut()) -> Result<(), Trouble> {
        signal().await;
        let proven = tokio::select! {
            biased;
            () = signal() => Err(Trouble::Unproven(Lack::Time)),
            proven = self.prove_last_calls() => proven,
        };
        // What has come since the signal is saved too.
        let saved = self.save_entries();
        // The record is needed after a failure too: without it, an incomplete copy would look complete.
        if proven.is_err()
            && let Err(error) = self.record_end(None)
        {
            tracing::warn!("archive.json will not show if the last files go missing: {error}");
        }
        proven.map_err(|trouble| saved.err().unwrap_or(trouble))
    }

    async fn prove_last_calls(&self) -> Result<(), Trouble> {
        let at_signal = self.with_followed(|followed| followed.run.history);
        let saved = timeout(WAIT_MAX, self.save_calls_up_to(Instant::now())).await;
        let lack = self.rivalry().unwrap_or(Lack::LastEntries);
        let (run, read_index) = saved.map_err(|_| Trouble::Unproven(lack))??;
        // The operator means the cluster that was followed so far, whose end nobody has confirmed.
        if at_signal.is_some_and(|history| history != run.history) {
            return Err(Trouble::Unproven(Lack::OtherHistory));
        }
        self.await_check().await;
        self.save_entries()?;
        if let Some(rivalry) = self.rivalry() {
            return Err(Trouble::Unproven(rivalry));
        }

        let mut reading = Reading::Again;
        let mut end = None;
        loop {
            let stock = self.take_stock(reading).await?.filter(|stock| stock.run == run);
            let stock = stock.ok_or(Trouble::Unproven(Lack::LastEntries))?;
            if let Some(file) = stock.contradiction {
                return Err(ArchiveError::Unreadable(file).into());
            }
            if let Ok(base) = stock.sound_base() {
                let reach = ArchiveReach { revision: base.reach, age_ms: age_ms(read_index.asked_at) };
                self.send(&ArchiveReport { reach: Some(reach), is_last: true, ..self.report(Some(&stock)) }).await;
                // The calls are safe even if this fails.
                if let Err(error) = self.record_end(Some(run.history)) {
                    tracing::warn!("archive.json will not show if the last files go missing: {error}");
                }
                tracing::info!("the archive restores all calls up to revision {}", base.reach);
                return Ok(());
            }
            if Instant::now() >= *end.get_or_insert(Instant::now() + WAIT_MAX) {
                return Err(Trouble::Unproven(Lack::Files));
            }
            self.backup_may_be_due.notify_one();
            reading = Reading::Changed;
            sleep(PAUSE).await;
        }
    }

    /// Saves entries until the files have reached a read index from after this time.
    async fn save_calls_up_to(&self, time: Instant) -> Result<(Run, ReadIndex), Trouble> {
        loop {
            self.nodes.ask_now.notify_one();
            sleep(PAUSE).await;
            // The stream reports a failure, and opens again.
            let _ = self.save_entries();
            let reached = self
                .with_followed(|followed| (followed.run, followed.reached_read_index(&self.nodes.sources.borrow())));
            if let Some((run, Some(read_index))) = reached
                && rules::archive::covers_signal(read_index.asked_at, time)
            {
                return Ok((run, read_index));
            }
        }
    }

    async fn await_check(&self) {
        let Some(call) = self.with_followed(|followed| followed.unsaved.unchecked_call()).flatten() else { return };
        let end = Instant::now() + CHECK_WAIT_MAX;
        while Instant::now() < end && self.with_followed(|followed| followed.unsaved.is_checked(call)) == Some(false) {
            sleep(PAUSE).await;
        }
    }
}
