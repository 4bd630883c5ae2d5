//! Data directories of ff563c3d with seven crates, in which an upgrade method has panicked after it changed the state.

use std::path::Path;

use traitwire::RpcClient;

use super::{caught_up, config, patient, stored, unpack};

/// The first release of the service.
mod first {
    #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
    pub(super) enum Gate {
        North,
    }

    #[traitwire::service(prefix = "depot", replicated)]
    pub(super) trait Depot {
        /// Returns the number of crates.
        fn unload(&mut self, gate: Gate, crates: u8) -> u64;
    }

    #[derive(Default, serde::Serialize, serde::Deserialize)]
    pub(super) struct Yard {
        pub(super) crates: u64,
    }

    impl Depot for Yard {
        fn unload(&mut self, _gate: Gate, crates: u8) -> u64 {
            self.crates += u64::from(crates);
            self.crates
        }
    }
}

/// The second release has another gate, and counts the six bottles of each crate.
mod second {
    use traitwire_raft::rsm::ApplyContext;

    #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
    pub(super) enum Gate {
        North,
        #[schemars(extend("x-since" = 2))]
        South,
    }

    #[traitwire::service(prefix = "depot", replicated, version = 2, atomic_since = 2)]
    pub(super) trait Depot {
        fn unload(&mut self, cx: &ApplyContext, gate: Gate, crates: u8) -> u64;

        #[rpc(upgrade)]
        fn upgrade(&mut self, to: u32);
    }

    #[derive(Default, serde::Serialize, serde::Deserialize)]
    pub(super) struct Yard {
        pub(super) crates: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub(super) bottles: Option<u64>,
    }

    impl Depot for Yard {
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
        }
    }
}

#[tokio::test]
async fn a_corrected_release_upgrades_once() {
    for name in ["depot-in-log", "depot-in-snapshot"] {
        let data = unpack(&stored("ff563c3d"), name).await;
        let config = config("depot", data.path());
        let replica = second::DepotReplica::open(&config, second::Yard::default()).unwrap();
        caught_up(&replica).await;
        let depot = second::DepotStub::new(RpcClient::in_process(replica.services())).with(patient());
        assert_eq!(depot.unload(second::Gate::South, 1).await, Ok(8), "{name}");
        assert_eq!(replica.node().rsm().peek(|machine| machine.state().bottles), Some(48), "{name}");
        replica.stop().await;
    }
}

#[tokio::test]
async fn the_first_release_returns() {
    for name in ["depot-in-log", "depot-in-snapshot"] {
        let data = unpack(&stored("ff563c3d"), name).await;
        assert_eq!(unload_with_first(data.path(), 1).await, 8, "{name}");
    }
}

async fn unload_with_first(data: &Path, crates: u8) -> u64 {
    let replica = first::DepotReplica::open(&config("depot", data), first::Yard::default()).unwrap();
    caught_up(&replica).await;
    let depot = first::DepotStub::new(RpcClient::in_process(replica.services())).with(patient());
    let total = depot.unload(first::Gate::North, crates).await.unwrap();
    replica.stop().await;
    total
}
