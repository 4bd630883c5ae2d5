//! Oneshot channels that are completed in batches. With `--threads`, callers wait on other threads. The answers for one
//! thread cross to it together, with one wake-up.

use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// Where the answer to one caller goes.
#[derive(Debug)]
pub struct Answer<T> {
    sender: oneshot::Sender<T>,
    /// The runtime of the caller.
    runtime: Option<Handle>,
}

impl<T: Send + 'static> Answer<T> {
    /// Must be called by the task that waits for the answer, because it notes the current runtime.
    pub fn new(sender: oneshot::Sender<T>) -> Self {
        Self { sender, runtime: Handle::try_current().ok() }
    }

    pub fn send(self, value: T) {
        // The caller may have given up.
        let _ = self.sender.send(value);
    }

    /// Sends all answers: at once to callers on this runtime, and through one task on each other runtime. The callers
    /// of one runtime are woken in the given order.
    pub fn send_all(answers: impl IntoIterator<Item = (Self, T)>) {
        let here = Handle::try_current().ok().map(|runtime| runtime.id());
        let mut elsewhere: Vec<(Handle, Vec<(Self, T)>)> = Vec::new();
        for (answer, value) in answers {
            let runtime = match &answer.runtime {
                Some(runtime) if Some(runtime.id()) != here => runtime,
                Some(_) | None => {
                    answer.send(value);
                    continue;
                }
            };
            match elsewhere.iter_mut().find(|(known, _)| known.id() == runtime.id()) {
                Some((_, batch)) => batch.push((answer, value)),
                None => elsewhere.push((runtime.clone(), vec![(answer, value)])),
            }
        }
        for (runtime, batch) in elsewhere {
            runtime.spawn(async {
                for (answer, value) in batch {
                    answer.send(value);
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answers_for_another_runtime_cross_in_one_task() {
        let runtimes = [(); 3].map(|()| tokio::runtime::Builder::new_current_thread().build().unwrap());
        let (answers, receivers): (Vec<_>, Vec<_>) = (0..30)
            .map(|number| {
                let _there = runtimes[number % 3].enter();
                let (sender, receiver) = oneshot::channel();
                ((Answer::new(sender), number), receiver)
            })
            .unzip();
        runtimes[0].block_on(async { Answer::send_all(answers) });
        assert_eq!(runtimes.each_ref().map(|it| it.metrics().num_alive_tasks()), [0, 1, 1]);
        for (number, receiver) in receivers.into_iter().enumerate() {
            assert_eq!(runtimes[number % 3].block_on(receiver), Ok(number));
        }
    }
}
