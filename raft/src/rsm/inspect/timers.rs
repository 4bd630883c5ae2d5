//! Reads pages of timers, tasks and events.

use std::sync::Arc;

use traitwire::RpcResult;
use traitwire_raft_client::replicated::call::first_member;

use super::typed_key::as_text;
use super::{PAGE_BYTES, bad_cursor, date, page_items, raw_json};
use crate::reflect::json::on_one_line;
use crate::rsm::effects::{Effects, Queue, StoredTask, TaskNumber, TaskState, Timer, TimerCursor, Timers};
use crate::rsm::machine::task::TaskType;
use crate::rsm::machine::task_id::{StoredKey, task_id};
use crate::services::state::{StateEvents, StateEventsArgs, StateTask, StateTimer, StateTimersArgs};

/// The last item of a page. The tasks come after all timers.
enum Cursor {
    Timer(TimerCursor),
    Task(TaskState, TaskNumber),
}

/// The letters by which a cursor names a task. Those of timers are others.
const TASK_LETTERS: [(TaskState, &str); 2] = [(TaskState::Failed, "x"), (TaskState::Pending, "w")];

impl Cursor {
    /// Reads what [`Listed::cursor`] has written.
    fn parse(text: &str) -> Option<Self> {
        let (letter, rest) = text.split_once(':')?;
        let Some((state, _)) = TASK_LETTERS.into_iter().find(|(_, own)| *own == letter) else {
            return TimerCursor::parse(text).map(Self::Timer);
        };
        let (revision, place) = rest.split_once(':')?;
        Some(Self::Task(state, TaskNumber { revision: revision.parse().ok()?, place: place.parse().ok()? }))
    }
}

#[derive(Clone, Copy)]
enum Listed<'a> {
    Timer(&'a Arc<Timer>),
    Task(&'a Arc<StoredTask>),
}

impl Listed<'_> {
    fn is_failed(self) -> bool {
        match self {
            Self::Timer(timer) => timer.queue() == Queue::Failed,
            Self::Task(task) => task.state == TaskState::Failed,
        }
    }

    fn cursor(self) -> String {
        match self {
            Self::Timer(timer) => TimerCursor::after(timer).to_string(),
            Self::Task(task) => {
                let (_, letter) = TASK_LETTERS[task.state as usize];
                format!("{letter}:{}:{}", task.number.revision, task.number.place)
            }
        }
    }

    fn describe(self, timers: &Timers) -> StateTimer {
        match self {
            Self::Timer(timer) => describe_timer(timer.key(), timer.queue(), timers.date_of(timer), timer.call()),
            Self::Task(task) => describe_task(task, timers.date_offset_ms),
        }
    }
}

/// A page of timers and tasks, and the cursor of the next page.
pub(super) fn read_timers<'a>(
    effects: &Effects,
    services: impl Iterator<Item = &'a str>,
    task_types: &[TaskType],
    args: &StateTimersArgs,
) -> RpcResult<(Vec<StateTimer>, Option<String>)> {
    let limit = page_items(args.limit)?;
    let cursor = args.cursor.as_deref().map(|text| Cursor::parse(text).ok_or_else(bad_cursor)).transpose()?;
    // Of both kinds, the failed ones come first.
    let is_wanted = |listed: &Listed<'_>| !args.failed || listed.is_failed();
    effects.read_timers(|timers| {
        if let Some(key) = &args.key {
            let found = with_key(timers, services, task_types, key);
            return Ok(take_page(timers, found.into_iter().filter(is_wanted), usize::MAX));
        }
        let after_timer = match &cursor {
            Some(Cursor::Task(state, number)) => {
                let tasks = timers.tasks.after(*state, *number).map(Listed::Task);
                return Ok(take_page(timers, tasks.take_while(is_wanted), limit));
            }
            Some(Cursor::Timer(cursor)) => Some(cursor),
            None => None,
        };
        let listed_timers = timers.listed_after(after_timer).map(Listed::Timer).take_while(is_wanted);
        let listed_tasks = timers.tasks.iter().map(Listed::Task).take_while(is_wanted);
        Ok(take_page(timers, listed_timers.chain(listed_tasks), limit))
    })
}

/// The timers and tasks to which an author has given this key.
fn with_key<'a, 'b>(
    timers: &'a Timers,
    services: impl Iterator<Item = &'b str>,
    task_types: &[TaskType],
    key: &str,
) -> Vec<Listed<'a>> {
    // A key may be typed as it is printed, in quotes.
    let unquoted = as_text(key);
    let find = |stored: String| timers.get(&stored).map(Listed::Timer).or(timers.tasks.get(&stored).map(Listed::Task));
    let mut found = Vec::new();
    for service in services {
        found.extend([key, &unquoted].into_iter().find_map(|key| find(format!("{service} {key}"))));
        for task in task_types {
            found.extend([key, &unquoted].into_iter().find_map(|key| find(task_id(service, task.method.name, key))));
        }
    }
    found
}

fn take_page<'a>(
    timers: &Timers,
    listed: impl Iterator<Item = Listed<'a>>,
    limit: usize,
) -> (Vec<StateTimer>, Option<String>) {
    let mut page = Vec::new();
    let mut bytes = 0;
    let mut last = None;
    for item in listed {
        if page.len() == limit || bytes >= PAGE_BYTES {
            return (page, last.map(Listed::cursor));
        }
        let described = item.describe(timers);
        bytes += described.key.len() + described.method.len() + described.arguments.get().len();
        page.push(described);
        last = Some(item);
    }
    (page, None)
}

pub(super) fn describe_timer(stored_key: &str, queue: Queue, date_ms: u64, call: &str) -> StateTimer {
    let StoredKey { service, key, .. } = StoredKey::parse(stored_key);
    let (method, arguments) = first_member(call).unwrap_or(("", call));
    StateTimer {
        service: service.to_owned(),
        key: key.to_owned(),
        due: date(date_ms),
        failed: queue == Queue::Failed,
        paused: queue == Queue::Paused,
        method: method.to_owned(),
        arguments: raw_json(on_one_line(arguments)),
        task: None,
    }
}

/// `date_offset_ms` is the date at which log time was 0.
pub(super) fn describe_task(task: &StoredTask, date_offset_ms: u64) -> StateTimer {
    let queue = if task.state == TaskState::Failed { Queue::Failed } else { Queue::Time };
    let progress = StateTask { started: task.number.revision, failures: task.failures, error: task.error.clone() };
    let date_ms = queue.date_of(task.due_ms, date_offset_ms);
    StateTimer { task: Some(progress), ..describe_timer(&task.id, queue, date_ms, &task.call) }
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
