//! Two services on one log.

use std::io::{self, Read};
use std::sync::Arc;

use traitwire::codegen::{Unwritten, unknown_method};
use traitwire::{MethodDescriptor, RpcResult, ServiceDescriptor};

use super::{Replicated, RunsTasksWith, TaskFunction, TaskType};
use crate::rsm::machine::pieces;
use crate::rsm::{ApplyContext, Digest, PartType, Snapshot, Tree};

/// The states of two services that share a log.
///
/// ```
/// use serde::{Deserialize, Serialize};
/// use traitwire::RpcClient;
/// use traitwire_raft::replicated::{Both, LocalServer};
///
/// #[traitwire::service(prefix = "likes", replicated)]
/// trait Likes {
///     fn like(&mut self) -> u64;
/// }
///
/// #[traitwire::service(prefix = "names", replicated)]
/// trait Names {
///     fn rename(&mut self, name: String) -> String;
/// }
///
/// impl Likes for u64 {
///     fn like(&mut self) -> u64 {
///         *self += 1;
///         *self
///     }
/// }
///
/// impl Names for String {
///     fn rename(&mut self, name: String) -> String {
///         std::mem::replace(self, name)
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> traitwire::RpcResult<()> {
/// // `Replica::<Services>::open` is a node with both.
/// type Services = (LikesCalls<u64>, NamesCalls<String>);
/// let client = RpcClient::in_process(LocalServer::<Services>::local(Both(0, "Ada".to_owned())));
/// assert_eq!(LikesStub::new(client.clone()).like().await?, 1);
/// assert_eq!(NamesStub::new(client).rename("Grace".to_owned()).await?, "Ada");
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Both<A, B>(pub A, pub B);

impl<A: Replicated, B: Replicated> Replicated for (A, B) {
    type State = Both<A::State, B::State>;

    fn services() -> Vec<&'static ServiceDescriptor> {
        [A::services(), B::services()].concat()
    }

    fn method(name: &str) -> Option<&'static MethodDescriptor> {
        A::method(name).or_else(|| B::method(name))
    }

    fn check(method: &str, arguments: &str) -> RpcResult<()> {
        if A::method(method).is_some() {
            A::check(method, arguments)
        } else if B::method(method).is_some() {
            B::check(method, arguments)
        } else {
            Err(unknown_method(&Self::services(), method))
        }
    }

    fn received(method: &str, arguments: &str) -> Option<String> {
        A::received(method, arguments).or_else(|| B::received(method, arguments))
    }

    fn parameter(method: &str) -> Option<&'static str> {
        A::parameter(method).or_else(|| B::parameter(method))
    }

    fn run(
        Both(one, other): &mut Self::State,
        cx: &ApplyContext,
        method: &str,
        arguments: &str,
    ) -> RpcResult<RpcResult<String>> {
        if has_method_or_timer::<A>(method) {
            A::run(one, cx, method, arguments)
        } else {
            B::run(other, cx, method, arguments)
        }
    }

    fn answer(
        Both(one, other): &Self::State,
        cx: &ApplyContext,
        method: &str,
        arguments: &str,
    ) -> RpcResult<RpcResult<Unwritten>> {
        match A::method(method) {
            Some(_) => A::answer(one, cx, method, arguments),
            None => B::answer(other, cx, method, arguments),
        }
    }

    fn is_timer(method: &str) -> bool {
        A::is_timer(method) || B::is_timer(method)
    }

    fn tasks() -> Vec<TaskType> {
        [A::tasks(), B::tasks()].concat()
    }

    fn check_timer(method: &str, arguments: &str) -> RpcResult<()> {
        if has_method_or_timer::<A>(method) {
            A::check_timer(method, arguments)
        } else {
            B::check_timer(method, arguments)
        }
    }

    fn part_types() -> Tree<PartType> {
        Tree::Pair(Box::new([A::part_types(), B::part_types()]))
    }

    fn parts(Both(one, other): &Self::State) -> Vec<&dyn Snapshot> {
        [A::parts(one), B::parts(other)].concat()
    }

    fn parts_mut(Both(one, other): &mut Self::State) -> Vec<&mut dyn Snapshot> {
        A::parts_mut(one).into_iter().chain(B::parts_mut(other)).collect()
    }

    fn frees_space(method: &str) -> bool {
        A::frees_space(method) || B::frees_space(method)
    }

    fn returns_alias_of_result(method: &str) -> bool {
        A::returns_alias_of_result(method) || B::returns_alias_of_result(method)
    }

    fn upgrade_service(Both(one, other): &mut Self::State, cx: &ApplyContext, service: &str, to: u32) {
        A::upgrade_service(one, cx, service, to);
        B::upgrade_service(other, cx, service, to);
    }
}

impl<A: RunsTasksWith<W>, B: RunsTasksWith<W>, W> RunsTasksWith<W> for (A, B) {
    fn task_function(worker: &Arc<W>, task: &str) -> Option<TaskFunction> {
        A::task_function(worker, task).or_else(|| B::task_function(worker, task))
    }
}

/// Whether a call with this name belongs to the services `R`. [`Replicated::method`] does not know timers and tasks.
fn has_method_or_timer<R: Replicated>(name: &str) -> bool {
    R::method(name).is_some() || R::is_timer(name)
}

impl<A: Snapshot, B: Snapshot> Snapshot for Both<A, B> {
    fn snapshot(&self) -> Box<dyn Read + Send> {
        pieces::join(self.0.snapshot(), self.1.snapshot())
    }

    fn is_copied_by_snapshots(&self) -> bool {
        self.0.is_copied_by_snapshots() || self.1.is_copied_by_snapshots()
    }

    fn snapshot_bytes_estimate(&self) -> Option<u64> {
        Some(self.0.snapshot_bytes_estimate()? + self.1.snapshot_bytes_estimate()?)
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        pieces::read_first(snapshot, &mut |first| self.0.restore(first))?;
        self.1.restore(snapshot)
    }

    fn note_restored(&mut self, revision: u64) {
        self.0.note_restored(revision);
        self.1.note_restored(revision);
    }

    fn check_snapshot(snapshot: &mut dyn Read) -> io::Result<()> {
        pieces::read_first(snapshot, &mut A::check_snapshot)?;
        B::check_snapshot(snapshot)
    }

    fn add_to_digest(&self, digest: &mut Digest) {
        digest.add_part("0", |digest| self.0.add_to_digest(digest));
        digest.add_part("1", |digest| self.1.add_to_digest(digest));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_states_return_from_a_snapshot_whatever_their_sizes() {
        for bytes in [0, 1, 70_000, 200_000] {
            let states = Both("a".repeat(bytes), Both(bytes as u64, "b".repeat(bytes)));
            let mut restored = Both::<String, Both<u64, String>>::default();
            restored.restore(&mut states.snapshot()).unwrap();
            assert!(restored == states, "{bytes} bytes");
            assert!(Both::<String, Both<u64, String>>::check_snapshot(&mut states.snapshot()).is_ok());
        }
        let mut snapshot = Vec::new();
        Both(7, 8).snapshot().read_to_end(&mut snapshot).unwrap();
        for end in 0..snapshot.len() {
            assert!(Both::<u64, u64>::default().restore(&mut &snapshot[..end]).is_err(), "{end} bytes");
        }
    }
}
