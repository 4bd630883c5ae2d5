//! The thread on which snapshots and backups are decoded to check them.
//!
//! Together they then need only one more copy of the state. A lock would not be enough: glibc keeps a heap for each
//! thread, and `ulimit` goes on counting the largest size that each has had.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::{io, thread};

use traitwire::sync::Mutex;

use crate::rows::serde_context::DetachedContext;

type Job = Box<dyn FnOnce() + Send>;

/// Leads to the thread, once there is one.
static JOBS: Mutex<Option<SyncSender<Job>>> = Mutex::new(None);

/// Waits for earlier checks, and runs this one. It sees the tables of the calling thread, which also gets its panic.
pub(super) fn run(check: fn(&[u8]) -> io::Result<()>, bytes: Vec<u8>) -> io::Result<()> {
    let (jobs, (reply, replied), scope) = (jobs()?, sync_channel(1), DetachedContext::detach());
    let job = move || {
        scope.attach();
        let checked = catch_unwind(AssertUnwindSafe(|| check(&bytes)));
        drop(bytes);
        reply.send((checked, DetachedContext::detach())).expect("the caller waits");
    };
    jobs.send(Box::new(job)).expect("the thread never ends");
    let (checked, scope) = replied.recv().expect("each job replies");
    scope.attach();
    checked.unwrap_or_else(|panic| resume_unwind(panic))
}

fn jobs() -> io::Result<SyncSender<Job>> {
    let mut known = JOBS.lock();
    if let Some(jobs) = &*known {
        return Ok(jobs.clone());
    }
    let (jobs, queue) = sync_channel::<Job>(0);
    thread::Builder::new().name("state-check".to_owned()).spawn(move || queue.into_iter().for_each(|job| job()))?;
    Ok(known.insert(jobs).clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_of_all_threads_run_on_one_that_outlives_their_panics() {
        let thread_of_check = || run(|_| Err(io::Error::other(format!("{:?}", thread::current().id()))), Vec::new());
        let first = thread_of_check().unwrap_err().to_string();
        assert!(catch_unwind(|| run(|_| panic!("in a check"), Vec::new())).is_err());
        assert_eq!(thread::spawn(thread_of_check).join().unwrap().unwrap_err().to_string(), first);
    }
}
