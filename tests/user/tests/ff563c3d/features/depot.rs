//! FROZEN: never edit. Data directories in which an upgrade method has panicked, and a variant that needs a version.

use std::path::Path;

use traitwire::RpcClient;
use traitwire_raft::rsm::RsmConfig;

use super::{config, patient, unpack, until};

/// The first release of the service.
pub mod first {
    #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
    pub enum Gate {
        North,
    }

    #[traitwire::service(prefix = "depot", replicated)]
    pub trait Depot {
        /// Returns the number of crates.
        fn unload(&mut self, gate: Gate, crates: u8) -> u64;
    }

    #[derive(Default, serde::Serialize, serde::Deserialize)]
    pub struct Yard {
        pub crates: u64,
    }

    impl Depot for Yard {
        fn unload(&mut self, _gate: Gate, crates: u8) -> u64 {
            self.crates += u64::from(crates);
            self.crates
        }
    }
}

/// The second release has another gate, and counts the six bottles of each crate.
pub mod second {
    use traitwire_raft::rsm::ApplyContext;

    #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
    pub enum Gate {
        North,
        #[schemars(extend("x-since" = 2))]
        South,
    }

    #[traitwire::service(prefix = "depot", replicated, version = 2, atomic_since = 2)]
    pub trait Depot {
        fn unload(&mut self, cx: &ApplyContext, gate: Gate, crates: u8) -> u64;

        #[rpc(upgrade)]
        fn upgrade(&mut self, to: u32);
    }

    /// With `IS_CORRECT` false, the upgrade method panics after it has changed the state.
    #[derive(Default, serde::Serialize, serde::Deserialize)]
    pub struct Yard<const IS_CORRECT: bool> {
        pub crates: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub bottles: Option<u64>,
    }

    impl<const IS_CORRECT: bool> Depot for Yard<IS_CORRECT> {
        fn unload(&mut self, cx: &ApplyContext, _gate: Gate, crates: u8) -> u64 {
            self.crates += u64::from(crates);
            if cx.version() >= 2 {
                self.bottles = Some(self.bottles.unwrap_or(0) + 6 * u64::from(crates));
            }
            self.crates
        }

        fn upgrade(&mut self, _to: u32) {
            // This adds, so that an upgrade that has taken effect twice shows.
            self.bottles = Some(self.bottles.unwrap_or(0) + 6 * self.crates);
            assert!(IS_CORRECT, "the upgrade has a bug");
        }
    }
}

#[tokio::test]
async fn a_corrected_release_upgrades_once() {
    for name in ["depot-in-log", "depot-in-snapshot"] {
        let data = unpack(name);
        let config = config("depot", data.path());
        let replica = second::DepotReplica::open(&config, second::Yard::<true>::default()).unwrap();
        let rsm = replica.node().rsm();
        until(|| rsm.versions().versions.iter().all(|service| service.version == service.newest)).await;
        let depot = second::DepotStub::new(RpcClient::in_process(replica.services())).with(patient());
        assert_eq!(depot.unload(second::Gate::South, 1).await, Ok(8), "{name}");
        assert_eq!(rsm.peek(|machine| machine.state().bottles), Some(48), "{name}");
        replica.stop().await;
    }
}

#[tokio::test]
async fn the_first_release_returns() {
    for name in ["depot-in-log", "depot-in-snapshot"] {
        let data = unpack(name);
        assert_eq!(unload_with_first(data.path(), 1).await, 8, "{name}");
    }
}

async fn unload_with_first(data: &Path, crates: u8) -> u64 {
    let replica = first::DepotReplica::open(&config("depot", data), first::Yard::default()).unwrap();
    let node = replica.node();
    until(|| node.status().leader == Some(1) && node.rsm().applied_index() >= node.status().last_log_index).await;
    let depot = first::DepotStub::new(RpcClient::in_process(replica.services())).with(patient());
    let total = depot.unload(first::Gate::North, crates).await.unwrap();
    replica.stop().await;
    total
}

/// Writes a data directory with seven crates. The failed upgrade is in its log if `snapshot_log_bytes` is 0, and in its
/// snapshot if that is 1.
#[allow(dead_code, reason = "only the release has run it")]
pub async fn write(data: &Path, snapshot_log_bytes: usize) {
    assert_eq!(unload_with_first(data, 3).await, 3);

    let config = config("depot", data).rsm(RsmConfig { snapshot_log_bytes, snapshot_ratio: 0 });
    let replica = second::DepotReplica::open(&config, second::Yard::<false>::default()).unwrap();
    let node = replica.node();
    until(|| node.status().problem.is_some_and(|problem| problem.contains("has panicked for version 2"))).await;
    let failed = node.rsm().applied_index();
    let depot = second::DepotStub::new(RpcClient::in_process(replica.services())).with(patient());
    depot.unload(second::Gate::South, 1).await.unwrap_err();
    assert_eq!(depot.unload(second::Gate::North, 4).await, Ok(7));
    until(|| snapshot_log_bytes == 0 || node.status().snapshot_index >= failed).await;
    replica.stop().await;
}
