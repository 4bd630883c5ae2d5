//! Reads pages of timers and of events.

use std::sync::Arc;

use traitwire::RpcResult;
use traitwire_raft_client::replicated::call::first_member;

use super::typed_key::as_text;
use super::{PAGE_BYTES, bad_cursor, date, page_items, raw_json};
use crate::reflect::json::on_one_line;
use crate::rsm::effects::{Effects, Queue, Timer, TimerCursor, Timers};
use crate::services::state::{StateEvents, StateEventsArgs, StateTimer, StateTimersArgs};

/// A page of timers, and the cursor of the next page.
pub(super) fn read_timers<'a>(
    effects: &Effects,
    services: impl Iterator<Item = &'a str>,
    args: &StateTimersArgs,
) -> RpcResult<(Vec<StateTimer>, Option<String>)> {
    let limit = page_items(args.limit)?;
    let cursor = args.cursor.as_deref().map(|text| TimerCursor::parse(text).ok_or_else(bad_cursor)).transpose()?;
    let is_wanted = |timer: &&Arc<Timer>| !args.failed || timer.queue() == Queue::Failed;
    effects.read_timers(|timers| {
        let Some(key) = &args.key else {
            // The failed timers come first.
            return Ok(take_page(timers, timers.listed_after(cursor.as_ref()).take_while(is_wanted), limit));
        };
        // A key may be typed as it is printed, in quotes.
        let unquoted = as_text(key);
        let find = |service: &str, key: &str| timers.get(&format!("{service} {key}"));
        let found = services.filter_map(|service| find(service, key).or_else(|| find(service, &unquoted)));
        Ok(take_page(timers, found.filter(is_wanted), usize::MAX))
    })
}

fn take_page<'a>(
    timers: &Timers,
    listed: impl Iterator<Item = &'a Arc<Timer>>,
    limit: usize,
) -> (Vec<StateTimer>, Option<String>) {
    let mut page = Vec::new();
    let mut bytes = 0;
    let mut last = None;
    for timer in listed {
        if page.len() == limit || bytes >= PAGE_BYTES {
            return (page, last.map(|timer| TimerCursor::after(timer).to_string()));
        }
        bytes += timer.key().len() + timer.call().len();
        page.push(describe_timer(timer.key(), timer.queue(), timers.date_of(timer), timer.call()));
        last = Some(&**timer);
    }
    (page, None)
}

/// Describes a timer. Its stored key begins with the name of its service and a space.
pub(super) fn describe_timer(stored_key: &str, queue: Queue, date_ms: u64, call: &str) -> StateTimer {
    let (service, key) = stored_key.split_once(' ').unwrap_or(("", stored_key));
    let (method, arguments) = first_member(call).unwrap_or(("", call));
    StateTimer {
        service: service.to_owned(),
        key: key.to_owned(),
        due: date(date_ms),
        failed: queue == Queue::Failed,
        paused: queue == Queue::Paused,
        method: method.to_owned(),
        arguments: raw_json(on_one_line(arguments)),
    }
}

/// A page of the events of all streams, newest first, and the cursor of the next page. That is the revision of the last
/// command of this one.
pub(super) fn read_events(effects: &Effects, args: &StateEventsArgs) -> RpcResult<(Vec<StateEvents>, Option<String>)> {
    let limit = page_items(args.limit)?;
    let before = match &args.cursor {
        Some(cursor) => cursor.parse().map_err(|_| bad_cursor())?,
        None => u64::MAX,
    };
    effects.read_events(|events| {
        let mut page: Vec<StateEvents> = Vec::new();
        let mut bytes = 0;
        for item in events.newest_before(before) {
            if page.len() == limit || bytes >= PAGE_BYTES {
                let next = page.last().map(|last| last.revision.to_string());
                return Ok((page, next));
            }
            bytes += item.events.len();
            page.push(StateEvents {
                revision: item.revision,
                date: item.date_ms.and_then(date),
                stream: item.stream.to_owned(),
                events: raw_json(on_one_line(item.events)),
            });
        }
        Ok((page, None))
    })
}
