//! Careless releases under all faults, and the bugs that would let them do harm.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{Code, RpcError, RpcResult};
use traitwire_raft::bugs::bounds::{self, BoundBug};
use traitwire_raft::bugs::versions::{self, VersionBug};
use traitwire_raft::replicated::Replicated;
use traitwire_raft::table::Table;
use traitwire_sim::{Simulation, simulate};

/// Each test also searches for a bug, so it runs fewer seeds.
fn seeds() -> std::ops::Range<u64> {
    0..crate::versions::seeds().end / 4
}

/// Defines a release. Its error, its reply, its row and its timer are as long as `$note` makes them.
macro_rules! release {
    ($name:ident, version = $version:literal, $message:literal, { $($note:tt)* }, { $($site:tt)* }) => {
        mod $name {
            use super::*;

            #[traitwire::service(prefix = "stock", replicated, version = $version)]
            pub(super) trait Stock {
                fn deliver(&mut self, cx: &StockContext, site: Site, item: u8) -> RpcResult<Count>;
                #[rpc(timer)]
                fn spoil(&mut self, item: u8, count: Count);
                #[rpc(upgrade)]
                fn upgrade(&mut self, to: u32);
            }

            #[derive(Serialize, Deserialize, JsonSchema)]
            pub(super) enum Site {
                North,
                $($site)*
            }

            #[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
            pub(super) struct Count {
                pieces: u64,
                $($note)*
            }

            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Shelves<const PANICS: bool = false> {
                counts: Table<u8, Count>,
            }

            pub(super) type Calls<const PANICS: bool = false> = StockCalls<Shelves<PANICS>>;

            impl<const PANICS: bool> Stock for Shelves<PANICS> {
                fn deliver(&mut self, cx: &StockContext, site: Site, item: u8) -> RpcResult<Count> {
                    assert!(matches!(site, Site::North) || cx.version() >= 2, "an old node could not read this call");
                    let mut count = self.counts.entry(item).or_default();
                    count.pieces += 1;
                    cx.timer(item).after(Duration::from_secs(1)).spoil(item, count.clone());
                    let is_late = !item.is_multiple_of(2);
                    if is_late { Err(RpcError::new(Code::NotFound, $message)) } else { Ok(count.clone()) }
                }

                fn spoil(&mut self, item: u8, _: Count) {
                    self.counts.delete(&item);
                }

                fn upgrade(&mut self, _: u32) {
                    self.counts.clear();
                    if PANICS {
                        // Unlike `panic!`, this prints nothing.
                        std::panic::resume_unwind(Box::new("an odd row"));
                    }
                }
            }
        }
    };
}

release!(first, version = 1, "it is late", {}, {});
release!(longer, version = 1, "it is late, and more words say so", { note_of_the_buyer: Option<u8> }, {});
release!(second, version = 2, "it is late", {}, {
    #[schemars(extend("x-since" = 2))]
    South
});

/// An upgrade from the first release. With `has_new_site`, the clients know the second one from the start.
fn upgrade_to<New: Replicated<State: Default>>(has_new_site: bool) -> Simulation<New> {
    let simulation = simulate::<New>(Default::default, async move |client, mut random| {
        let site = if has_new_site && random.bool() { second::Site::South } else { second::Site::North };
        drop(second::StockStub::new(client).deliver(site, random.u8(..40)).await);
    });
    simulation.upgraded_from::<first::Calls>(Default::default)
}

/// The bug shows in one of the seeds, which passes without it.
fn assert_found<R: Replicated>(simulation: &Simulation<R>, seed_bug: impl Fn(bool)) {
    seed_bug(true);
    let found = simulation.try_seeds(0..40);
    seed_bug(false);
    let failure = found.expect_err("the bug is found");
    println!("seed {}: {}", failure.seed, failure.violation);
    simulation.seeds([failure.seed]);
}

#[test]
fn releases_of_other_lengths_stay_equal_at_the_limits_of_sessions_and_timers() {
    bounds::shrink(true);
    let simulation = upgrade_to::<longer::Calls>(false);
    println!("{:?}", simulation.seeds(seeds()));
    assert_found(&simulation, |is_seeded| bounds::seed(is_seeded.then_some(BoundBug::OwnSizesApply)));
}

#[test]
fn they_stay_equal_at_the_limit_of_keys_too() {
    bounds::shrink(true);
    let simulation = upgrade_to::<longer::Calls>(false).with_idempotency_keys();
    println!("{:?}", simulation.seeds(seeds()));
    assert_found(&simulation, |is_seeded| bounds::seed(is_seeded.then_some(BoundBug::OwnSizesApply)));
}

#[test]
fn an_upgrade_that_panics_has_no_effect() {
    let simulation = upgrade_to::<second::Calls<true>>(true).allowing_panics();
    println!("{:?}", simulation.seeds(seeds()));
    assert_found(&simulation, |is_seeded| versions::seed(is_seeded.then_some(VersionBug::AbortedUpgradeRaises)));

    let unexpected = upgrade_to::<second::Calls<true>>(false).try_seeds([0]).unwrap_err().to_string();
    assert!(unexpected.contains("the upgrade of `stock` to version 2 has panicked"), "{unexpected}");
}

#[test]
fn a_restore_follows_an_upgrade_whether_it_panics_or_not() {
    upgrade_to::<second::Calls<false>>(true).with_restore().seeds(seeds());
    upgrade_to::<second::Calls<true>>(true).allowing_panics().with_restore().seeds(seeds());
}

#[test]
fn a_new_variant_stops_no_old_node() {
    let simulation = upgrade_to::<second::Calls>(true);
    println!("{:?}", simulation.seeds(seeds()));
    assert_found(&simulation, |is_seeded| versions::seed(is_seeded.then_some(VersionBug::NewVariantPasses)));
}
