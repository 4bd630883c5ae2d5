//! Takes a backup whenever the archive needs one.

use std::convert::Infallible;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use traitwire::{Code, RpcError};

use super::followed::Run;
use super::shared::Archiver;
use super::stock::{Base, Due};
use super::trouble::Trouble;
use crate::archive::backup_file;
use crate::archive::coverage::Reading;
use crate::archive::error::ArchiveError;
use crate::archive::moment::date_ms;
use crate::archive::record::HighWater;
use crate::archive::record::Keep;
use crate::archive::series::refuse_if_in_doubt;
use crate::archive::store::Unfinished;
use crate::backup::Reader;
use crate::backup::receive::Incoming;
use crate::publish::IfExists;
use crate::services::raft::Index;
use crate::services::rsm::Agreement::{self, Agreed, Disputed};

/// How often the files are looked at.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// The pause after a failed backup doubles between these, since each attempt loads a node.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10 * 60);

/// How long a complete backup waits for a sign that the stream of the log is alive.
const SIGN_TIME: Duration = Duration::from_secs(5);

/// The age of the newest backup. It is read from the date once, since clocks can jump.
#[derive(Default)]
struct Age(Option<(Index, u64, Instant, Duration)>);

impl Age {
    fn of(&mut self, base: Option<Base>, now_ms: u64) -> Duration {
        let Some(base) = base else { return Duration::ZERO };
        let known = self.0.filter(|(revision, time_ms, ..)| (*revision, *time_ms) == (base.revision, base.time_ms));
        // One that appears while the archiver runs is new, whatever the clock of its node says.
        let age = if self.0.is_some() { 0 } else { now_ms.saturating_sub(base.time_ms) };
        let new = (base.revision, base.time_ms, Instant::now(), Duration::from_millis(age));
        let (_, _, seen_at, age_then) = *self.0.insert(known.unwrap_or(new));
        age_then.saturating_add(seen_at.elapsed())
    }

    /// From now on, each backup counts as new when it is first seen.
    fn note_own_backup(&mut self) {
        self.0 = Some((0, 0, Instant::now(), Duration::ZERO));
    }
}

impl Archiver<'_> {
    pub(super) async fn take_backups(&self) -> Infallible {
        let mut pause = PAUSE_MIN;
        let mut age = Age::default();
        loop {
            let _ = timeout(LOOK_INTERVAL, self.backup_may_be_due.notified()).await;
            match self.take_backup_if_due(&mut age).await {
                Ok(()) => {
                    pause = PAUSE_MIN;
                    self.backup_problem.take();
                }
                Err(trouble) => {
                    tracing::warn!("{trouble}; trying again in {pause:?}");
                    self.backup_problem.replace(Some(format!("no backup can be taken: {trouble}")));
                    self.pause_after_failure(pause).await;
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
        }
    }

    /// Ends early once the log is saved again after a break. The cause of both has probably gone then.
    async fn pause_after_failure(&self, pause: Duration) {
        let end = Instant::now() + pause;
        let mut has_broken = false;
        while Instant::now() < end {
            let is_broken = self.log_problem.borrow().is_some();
            if has_broken && !is_broken {
                return;
            }
            has_broken |= is_broken;
            sleep(PAUSE_MIN).await;
        }
    }

    async fn take_backup_if_due(&self, age: &mut Age) -> Result<(), Trouble> {
        // Nothing would show that a backup is of the same history as the log.
        if self.nodes.source.borrow().is_none() {
            return Ok(());
        }
        let Some(stock) = self.take_stock(Reading::Changed).await? else { return Ok(()) };
        let Some(due) = stock.due(age.of(stock.base, date_ms(self.archive.store.now()))) else { return Ok(()) };
        if due == Due::Broken || !stock.damaged.is_empty() {
            self.last_gap.set(Some(Instant::now()));
        }
        for damaged in &stock.damaged {
            tracing::error!("{damaged}");
        }
        tracing::info!("taking a backup: {due}");
        // A dispute may never end, and a disputed state is better than none.
        let worst: &[_] = if stock.sound_base().is_ok() { &[Agreed] } else { &[Agreed, Disputed] };
        let urls = self.nodes.candidates();
        let mut first_trouble = None;
        for (worst, url) in worst.iter().flat_map(|worst| urls.iter().map(move |url| (*worst, url))) {
            match self.take_backup(url, stock.run, worst).await {
                Ok(()) => {
                    age.note_own_backup();
                    self.tidy_now.notify_one();
                    return Ok(());
                }
                Err(trouble @ Trouble::Node { .. }) => drop(first_trouble.get_or_insert(trouble)),
                Err(trouble) => return Err(trouble),
            }
        }
        Err(first_trouble.unwrap_or(Trouble::NoNode))
    }

    /// `worst` is what the last check of the node may have found at worst.
    async fn take_backup(&self, url: &str, run: Run, worst: Agreement) -> Result<(), Trouble> {
        let at_node = Trouble::at(url);
        let client = self.nodes.client(url);
        let received = self.with_followed(|followed| followed.unsaved.last()).unwrap_or(0);
        let (head, mut incoming) = Incoming::begin(client).await.map_err(&at_node)?;
        let began = Instant::now();
        let header = &head.header;
        if header.membership.cluster_id != run.history.cluster_id || header.revision < received {
            return Err(at_node(RpcError::unavailable("its backup is of another history than the log")));
        }
        if head.state_check.is_none_or(|check| check.agreement != worst) {
            refuse_if_in_doubt(&head).map_err(&at_node)?;
        }
        let directory = self.archive.directory(run.history.fork);
        let file = self.download(url, &mut incoming, &directory).await;
        incoming.end().await;
        let file = file?;
        self.await_sign_of_life(run, began).await?;
        self.save_entries()?;

        let path = directory.join(backup_file::name(self.archive.store.now()));
        let target = path.clone();
        let published = self.with_files(move |archive| {
            let written = file.read_back().map_err(ArchiveError::reading(&target))?;
            if let Err(damage) = Reader::open(written).and_then(Reader::finish) {
                return Ok(Err(damage));
            }
            file.publish(&target, IfExists::Fail).map_err(ArchiveError::writing(&target))?;
            let stamp = archive.store.stamp(&target).map_err(ArchiveError::reading(&target))?;
            let clocks = backup_file::clocks(&*archive.store, &target).ok();
            Ok(Ok((stamp, clocks.and_then(|clocks| clocks.last_nonce))))
        });
        let damaged =
            |damage| at_node(RpcError::new(Code::DataLoss, format!("the backup has arrived damaged: {damage}")));
        let (stamp, last_nonce) = published.await?.map_err(damaged)?;
        self.inventory.note_intact(&path, stamp);
        self.nodes.learn(&header.membership);
        let revision = header.revision;
        self.note_written(run.history, HighWater { revision, last_nonce });
        let node = header.node;
        let bytes = stamp.bytes;
        tracing::info!("saved revision {revision} from node {node} at {url} to {}: {bytes} bytes", path.display());
        Ok(())
    }

    /// If the disk is full, this makes what room the retention allows, for the next attempt.
    async fn download(
        &self,
        url: &str,
        incoming: &mut Incoming,
        directory: &Path,
    ) -> Result<Box<dyn Unfinished>, Trouble> {
        let mut file = self.archive.store.create(directory).map_err(ArchiveError::writing(directory));
        let may_make_room = matches!(self.keep, Some(Keep::Count(_)));
        let mut missing_bytes = 0;
        while let Some(bytes) = incoming.next().await.map_err(Trouble::at(url))? {
            file = file
                .and_then(|mut file| file.write_all(&bytes).map(|()| file).map_err(ArchiveError::writing(directory)));
            match &file {
                Ok(_) => {}
                // Only a whole backup shows its size.
                Err(error) if error.is_disk_full() && may_make_room => missing_bytes += bytes.len() as u64,
                Err(_) => break,
            }
        }
        if file.as_ref().is_err_and(ArchiveError::is_disk_full) {
            self.tidy_now.notify_one();
        }
        if missing_bytes > 0 {
            let pruned = self.with_files(move |archive| archive.make_room(missing_bytes)).await?;
            for path in pruned.map(|pruned| pruned.backups).unwrap_or_default() {
                tracing::warn!("the disk is full: deleted {} early", path.display());
            }
        }
        Ok(file?)
    }

    /// A backup is of the history of the log if that was streamed before it began, and after.
    async fn await_sign_of_life(&self, run: Run, began: Instant) -> Result<(), Trouble> {
        let end = Instant::now() + SIGN_TIME;
        loop {
            match self.with_followed(|followed| (followed.run, followed.heard_at)) {
                Some((own, heard_at)) if own == run && heard_at > Some(began) => return Ok(()),
                Some((own, _)) if own == run && Instant::now() < end => sleep(SIGN_TIME / 250).await,
                Some(_) | None => return Err(Trouble::UnchainedBackup),
            }
        }
    }
}
