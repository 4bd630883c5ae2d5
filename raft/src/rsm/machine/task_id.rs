//! The name of a task, and how a command learns whether that is taken.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use traitwire::sync::Mutex;

/// The parts of a stored key: `shop 17` for a timer, and `shop:shop.charge 17` for a task or its `then`. No name of a
/// service has a colon, so the two kinds never meet.
#[derive(Debug, PartialEq)]
pub(crate) struct StoredKey<'a> {
    pub(crate) service: &'a str,
    pub(crate) task: Option<&'a str>,
    /// As the author has given it.
    pub(crate) key: &'a str,
}

impl<'a> StoredKey<'a> {
    pub(crate) fn parse(stored: &'a str) -> Self {
        let (owner, key) = stored.split_once(' ').unwrap_or(("", stored));
        match owner.split_once(':') {
            Some((service, task)) => Self { service, task: Some(task), key },
            None => Self { service: owner, task: None, key },
        }
    }
}

/// The stored key of a task.
pub(crate) fn task_id(service: &str, method: &str, key: impl Display) -> String {
    format!("{service}:{method} {key}")
}

/// Whether a stored key is that of a task. It reads only the name of the service.
pub(crate) fn is_task_id(stored: &str) -> bool {
    stored.bytes().find(|byte| matches!(byte, b':' | b' ')) == Some(b':')
}

/// Says which ids were taken when a command began.
///
/// A local server and the simulator run a command again with a clone of its context, when the tasks are others. So the
/// clones share the first answer for each id.
pub(crate) struct TakenIds(AssertUnwindSafe<Arc<Answers<IsTaken>>>);

type IsTaken = dyn Fn(&str) -> bool + Send + Sync;

struct Answers<F: ?Sized> {
    given: Mutex<BTreeMap<String, bool>>,
    is_taken_now: F,
}

impl TakenIds {
    pub(crate) fn new(is_taken_now: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self(AssertUnwindSafe(Arc::new(Answers { given: Mutex::default(), is_taken_now })))
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        *self.0.given.lock().entry(id.to_owned()).or_insert_with(|| (self.0.is_taken_now)(id))
    }
}

impl Clone for TakenIds {
    fn clone(&self) -> Self {
        Self(AssertUnwindSafe(self.0.clone()))
    }
}

impl fmt::Debug for TakenIds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TakenIds").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_key_of_a_timer_looks_like_that_of_a_task() {
        let id = task_id("shop", "shop.charge", "a: b");
        assert_eq!(StoredKey::parse(&id), StoredKey { service: "shop", task: Some("shop.charge"), key: "a: b" });
        let timer = "shop :shop.charge a";
        assert_eq!(StoredKey::parse(timer), StoredKey { service: "shop", task: None, key: ":shop.charge a" });
        assert!(is_task_id(&id) && !is_task_id(timer));
    }
}
