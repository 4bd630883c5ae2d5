//! Changes of keys in etcd.

use std::sync::Arc;
use std::time::Duration;

use reqwest::Response;
use serde_json::json;
use tokio::time::sleep;
use traitwire::stream::{self, ItemSender, RpcStream};
use traitwire::sync::Mutex;
use traitwire::{Code, RpcError, RpcResult};

use super::gateway::replies::{REPLY_BYTES_MAX, append, error_from, next_chunk, unreadable};
use super::gateway::{Gateway, Terms};
use super::messages::{Header, Int, RangeReply, RangeRequest, Span, StreamMessage, WatchEvent, WatchReply};
use crate::services::kv::{KeyRange, RANGE_KEYS_MAX};
use crate::services::watch::{Change, ChangeKind, Changes, KvWatch, check_ranges, future_revision};

/// After this time without a report, the member is asked whether it is still there.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// How etcd says, in a reply with the status 200, that it refuses the caller or its token.
const DENIALS: [&str; 4] = ["permission denied", "invalid auth token", "user name is empty", "auth store is old"];

/// Watching again has no effect. The client ends the wait at its deadline.
const TERMS: Terms = Terms { is_repeatable: true, deadline: None };

/// Watches keys of etcd.
pub(super) struct Watching {
    gateway: Arc<Gateway>,
    lineage: Arc<Mutex<Lineage>>,
}

impl Watching {
    pub(super) fn new(gateway: Arc<Gateway>) -> Self {
        Self { gateway, lineage: Arc::default() }
    }
}

/// Notices when another cluster has taken the place of the one that was watched, as after a restore. Its revisions
/// stand for other changes.
#[derive(Default)]
struct Lineage {
    cluster: Int,
    /// The highest revision that any cluster has reported.
    highest: u64,
    /// Revisions up to this one may be those of an earlier cluster.
    doubtful_until: Option<u64>,
}

impl Lineage {
    /// Takes note of the cluster and the revision of a reply. If the cluster is a different one, as after a restore,
    /// all revisions so far become doubtful: they may stand for other changes there, so no watch may resume from them.
    fn note(&mut self, header: Header) {
        let names_cluster = header.cluster_id != Int(0);
        if names_cluster && header.cluster_id != self.cluster {
            self.cluster = header.cluster_id;
            // Before the first reply there is no revision to doubt.
            self.doubtful_until = (self.highest > 0).then_some(self.highest);
        }
        self.highest = self.highest.max(header.revision.0);
    }
}

#[traitwire::service]
impl KvWatch for Watching {
    async fn watch(
        &self,
        ranges: Vec<KeyRange>,
        after: Option<u64>,
        initial: bool,
        previous: bool,
    ) -> RpcResult<RpcStream<Changes>> {
        check_ranges(&ranges)?;
        let watch = Watch {
            gateway: self.gateway.clone(),
            lineage: self.lineage.clone(),
            span: Span::around(&ranges),
            ranges,
            previous,
        };
        // A watch begins in one of three ways: with the current keys (this branch), after a revision, or from now on.
        if initial && after.is_none() {
            let limit = Int(RANGE_KEYS_MAX.into());
            let mut request = RangeRequest { span: watch.span.clone(), limit, ..RangeRequest::default() };
            let first = watch.gateway.page(&request, TERMS).await?;
            self.lineage.lock().note(first.header);
            // The remaining pages are read at this revision, and the changes begin after it, however late the caller
            // reads.
            request.revision = first.header.revision;
            return Ok(stream::generate(async move |items| {
                let revision = watch.report_current(request, first, &items).await?;
                let (mut reports, _) = watch.begin(Some(revision)).await?;
                watch.report(&mut reports, &items).await
            }));
        }
        let (mut reports, current) = watch.begin(after).await?;
        if let Some(after) = after
            && after > current
        {
            // Either `after` is in the future, or this member is merely behind. A linearizable read of any key tells
            // which, because it has the revision of the cluster.
            let first_key = Span { key: watch.span.key.clone(), ..Span::default() };
            let request = RangeRequest { span: first_key, keys_only: true, ..RangeRequest::default() };
            let latest: RangeReply = watch.gateway.call("kv/range", &request, TERMS).await?;
            if after > latest.header.revision.0 {
                return Err(future_revision(after, latest.header.revision.0));
            }
            let message = format!("this member has not reached revision {after}");
            return Err(RpcError::new(Code::Unavailable, message));
        }
        Ok(stream::generate(async move |items| {
            // The first report gives the caller a revision from which it can resume.
            if after.is_none() {
                items.send(Changes { revision: Some(current), ..Changes::default() }).await?;
            }
            watch.report(&mut reports, &items).await
        }))
    }
}

/// One call of `watch`.
struct Watch {
    gateway: Arc<Gateway>,
    lineage: Arc<Mutex<Lineage>>,
    ranges: Vec<KeyRange>,
    /// Covers all ranges. If each had a watch of its own, their changes would not come in order.
    span: Span,
    /// Whether to report the values before the changes.
    previous: bool,
}

impl Watch {
    fn has(&self, key: &str) -> bool {
        KeyRange::any_contains(&self.ranges, key)
    }

    /// Reports the current keys: those of `page`, which answers `request`, and of all pages after it. Returns their
    /// revision. Only the first report has `restart`, and only the last one a revision.
    async fn report_current(
        &self,
        mut request: RangeRequest,
        mut page: RangeReply,
        items: &ItemSender<Changes>,
    ) -> RpcResult<u64> {
        let mut restart = true;
        loop {
            let mut changes = Vec::new();
            for found in &page.kvs {
                // This skips keys that are not text, and those that lie in the span but between the watched ranges.
                if let Some(key) = found.listed_key().filter(|key| self.has(key)) {
                    let revision = found.mod_revision.0;
                    let version = found.version.0;
                    let value = found.listed_value();
                    changes.push(Change { revision, kind: ChangeKind::Put, key, value, version, previous: None });
                }
            }
            let next = page.next_key();
            let is_last_page = next.is_none();
            let revision = is_last_page.then_some(request.revision.0);
            items.send(Changes { revision, restart, changes: changes.into() }).await?;
            let Some(next) = next else { return Ok(request.revision.0) };
            restart = false;
            request.span.key = next;
            page = self.gateway.page(&request, TERMS).await?;
        }
    }

    /// Opens a watch at etcd after a revision, or from now on. Returns its reports, and the current revision of the
    /// member that serves it. Fails if `after` may be a revision of an earlier cluster.
    async fn begin(&self, after: Option<u64>) -> RpcResult<(Reports, u64)> {
        // etcd takes the first revision to report as a signed integer, and 0 for "from now on".
        let start_revision = match after {
            Some(after) => Int(after.saturating_add(1).min(i64::MAX.cast_unsigned())),
            None => Int(0),
        };
        let Span { key, range_end } = &self.span;
        let request = json!({
            "key": key, "range_end": range_end, "start_revision": start_revision, "progress_notify": true,
            "prev_kv": self.previous, "fragment": true,
        });
        let request = json!({ "create_request": request });
        let create = || async {
            let (response, member) = self.gateway.open("watch", &request, TERMS).await?;
            let mut reports = Reports { response, member, read: Vec::new() };
            let created = reports.next().await?;
            self.lineage.lock().note(created.header);
            if let Some(after) = after
                && let Some(doubtful_until) = self.lineage.lock().doubtful_until
                && after <= doubtful_until
            {
                let message =
                    "another etcd cluster has taken the place of the one that was watched: begin with `initial`";
                return Err(RpcError::new(Code::OutOfRange, message));
            }
            RpcResult::Ok((reports, created.header.revision.0))
        };
        let created = create().await;
        // Older releases of etcd also deny a token that they have forgotten, so a new login may help.
        if created.as_ref().is_err_and(|error| error.code() == Code::PermissionDenied) {
            let can_log_in = self.gateway.forget_token();
            if can_log_in {
                return create().await;
            }
        }
        created
    }

    /// The change for an event, unless its key is not watched or is not text.
    fn change(&self, WatchEvent { kind, kv, prev_kv }: WatchEvent) -> Option<Change> {
        let key = kv.listed_key().filter(|key| self.has(key))?;
        // etcd leaves out the kind of a put.
        let is_put = kind.is_none_or(|kind| kind == "PUT");
        let value = if is_put { kv.listed_value() } else { None };
        let previous = prev_kv.and_then(|previous| previous.listed_value());
        let version = kv.version.0;
        let kind = ChangeKind::from_version(version);
        Some(Change { revision: kv.mod_revision.0, kind, key, value, version, previous })
    }

    /// Forwards etcd's reports to `items`, and returns only with an error. A revision that comes in fragments is held
    /// back until it is complete.
    async fn report(&self, reports: &mut Reports, items: &ItemSender<Changes>) -> RpcResult<()> {
        // The changes so far of a revision that continues in the next report.
        let mut changes: Vec<Change> = Vec::new();
        loop {
            let WatchReply { header, events, fragment, .. } = tokio::select! {
                report = reports.next() => report?,
                () = sleep(SILENCE_MAX) => {
                    // If the member is gone, this error ends the stream, and the caller resumes at another member.
                    self.gateway.check(reports.member).await?;
                    continue;
                }
            };
            self.lineage.lock().note(header);
            // A report without events only says how far the member has come.
            let last = events.last().map_or(header.revision.0, |last| last.kv.mod_revision.0);
            // The last revision that is complete.
            let revision = if fragment { last.saturating_sub(1) } else { last };
            let is_progress = events.is_empty();
            changes.extend(events.into_iter().filter_map(|event| self.change(event)));
            let complete = changes.partition_point(|change| change.revision <= revision);
            let whole: Vec<_> = changes.drain(..complete).collect();
            if is_progress || !whole.is_empty() {
                items.send(Changes { revision: Some(revision), restart: false, changes: whole.into() }).await?;
            }
            // What is left belongs to an incomplete revision, and must not fill the memory.
            if changes.iter().map(text_bytes).sum::<usize>() > REPLY_BYTES_MAX {
                let message = format!("revision {last} has more than {REPLY_BYTES_MAX} bytes: begin with `initial`");
                return Err(RpcError::new(Code::OutOfRange, message));
            }
        }
    }
}

/// The size of the key and the values of a change.
fn text_bytes(change: &Change) -> usize {
    let value_bytes = change.value.as_ref().map_or(0, String::len);
    let previous_bytes = change.previous.as_ref().map_or(0, String::len);
    change.key.len() + value_bytes + previous_bytes
}

/// The reports of a watch, one in each line.
struct Reports {
    response: Response,
    /// The index of the member that sends them.
    member: usize,
    /// What has been received, but not parsed yet.
    read: Vec<u8>,
}

impl Reports {
    /// The next report. One that closes the watch becomes an error.
    async fn next(&mut self) -> RpcResult<WatchReply> {
        let mut searched = 0;
        let end = loop {
            if let Some(end) = self.read[searched..].iter().position(|byte| *byte == b'\n') {
                break searched + end;
            }
            searched = self.read.len();
            let chunk = next_chunk(&mut self.response).await?;
            let chunk = chunk.ok_or_else(|| RpcError::unavailable("etcd has closed the watch"))?;
            append(&mut self.read, &chunk)?;
        };
        let line: Vec<u8> = self.read.drain(..=end).collect();
        let message = serde_json::from_slice(&line).map_err(|error| unreadable(&error))?;
        let report: WatchReply = match message {
            StreamMessage::Result(report) => report,
            StreamMessage::Error(error) => {
                return Err(error_from(&error).unwrap_or_else(|| RpcError::unavailable(error.to_string())));
            }
        };
        match report {
            // etcd sets this field only if the watch begins before the oldest revision that it still has.
            WatchReply { compact_revision: Int(1..), .. } => {
                let message = "etcd no longer has the changes after that revision: begin with `initial`";
                Err(RpcError::new(Code::OutOfRange, message))
            }
            WatchReply { canceled: true, cancel_reason, .. } => {
                let is_denied = DENIALS.iter().any(|denial| cancel_reason.contains(denial));
                let code = if is_denied { Code::PermissionDenied } else { Code::Unavailable };
                Err(RpcError::new(code, format!("etcd has closed the watch: {cancel_reason}")))
            }
            report => Ok(report),
        }
    }
}
