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

/// Sends jobs to the thread. `None` until the first check starts that.
static JOBS: Mutex<Option<SyncSender<Job>>> = Mutex::new(None);

/// Runs a check on the thread, after all earlier ones, and waits for it.
///
/// The check behaves as if it ran on the calling thread: it gets the serde context of the caller, which gets its panic.
pub(super) fn run<T: Send + 'static>(check: fn(&[u8]) -> io::Result<T>, bytes: Vec<u8>) -> io::Result<T> {
    let jobs = job_sender()?;
    let (reply_sender, reply_receiver) = sync_channel(1);
    // The serde context, which tells tables why they are decoded, is local to a thread. `detach` takes it from the
    // current thread and `attach` installs it, so it moves to the checking thread and back.
    let context = DetachedContext::detach();
    let job = move || {
        context.attach();
        let outcome = catch_unwind(AssertUnwindSafe(|| check(&bytes)));
        // The snapshot is freed before the caller goes on.
        drop(bytes);
        reply_sender.send((outcome, DetachedContext::detach())).expect("the caller waits");
    };
    jobs.send(Box::new(job)).expect("the thread never ends");
    let (outcome, context) = reply_receiver.recv().expect("each job replies");
    context.attach();
    outcome.unwrap_or_else(|panic| resume_unwind(panic))
}

/// The channel to the thread. The first call starts the thread, which then lives as long as the process.
fn job_sender() -> io::Result<SyncSender<Job>> {
    let mut jobs = JOBS.lock();
    if let Some(sender) = &*jobs {
        return Ok(sender.clone());
    }
    let (sender, receiver) = sync_channel::<Job>(0);
    thread::Builder::new().name("state-check".to_owned()).spawn(move || {
        for job in receiver {
            job();
        }
    })?;
    *jobs = Some(sender.clone());
    Ok(sender)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_of_all_threads_run_on_one_that_outlives_their_panics() {
        let thread_of_check =
            || run::<()>(|_| Err(io::Error::other(format!("{:?}", thread::current().id()))), Vec::new());
        let first = thread_of_check().unwrap_err().to_string();
        assert!(catch_unwind(|| run::<()>(|_| panic!("in a check"), Vec::new())).is_err());
        assert_eq!(thread::spawn(thread_of_check).join().unwrap().unwrap_err().to_string(), first);
    }
}
