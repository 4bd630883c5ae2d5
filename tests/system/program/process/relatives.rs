//! Processes that the test has not started itself, as Linux reports them in `/proc`.

use crate::common::wait::{PATIENCE, until};

/// Waits until a process has this many children, and returns their ids.
pub(crate) async fn children(pid: u32, count: usize) -> Vec<u32> {
    let path = format!("/proc/{pid}/task/{pid}/children");
    until(PATIENCE, format!("{count} children of {pid}"), async || {
        let children = std::fs::read_to_string(&path).ok()?;
        let children: Vec<u32> = children.split_whitespace().map(|pid| pid.parse().unwrap()).collect();
        (children.len() == count).then_some(children)
    })
    .await
}

/// Waits until a process is gone.
pub(crate) async fn gone(pid: u32) {
    until(PATIENCE, format!("the end of process {pid}"), async || state(pid).is_none_or(|it| it == 'Z').then_some(()))
        .await;
}

/// The state of a process, as proc(5) abbreviates it.
pub(crate) fn state(pid: u32) -> Option<char> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}
