//! FROZEN: never edit. One contract with the option `node_feature`, as a node compiles it and as a caller does.

/// The feature `node` of this crate is on.
pub mod for_nodes {
    use std::collections::BTreeMap;
    use std::time::Duration;

    #[traitwire::service(prefix = "till", replicated, node_feature = "node", events = u64, state = Totals)]
    pub trait Till {
        /// Books a sale, and returns the total of its item. The item is reordered after a day.
        fn sell(&mut self, cx: &TillContext, item: String, cents: u64) -> u64;

        #[rpc(timer)]
        fn reorder(&mut self, item: String);

        #[rpc(live)]
        fn total(&self, item: String) -> u64;
    }

    #[derive(Default, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
    pub struct Totals {
        cents: BTreeMap<String, u64>,
        sales: u64,
    }

    impl Till for Totals {
        fn sell(&mut self, cx: &TillContext, item: String, cents: u64) -> u64 {
            self.sales += 1;
            cx.emit(cents);
            cx.timer(&item).after(Duration::from_secs(86_400)).reorder(item.clone());
            let total = self.cents.entry(item).or_default();
            *total += cents;
            *total
        }

        fn reorder(&mut self, item: String) {
            self.cents.remove(&item);
        }

        fn total(&self, item: String) -> u64 {
            self.cents.get(&item).copied().unwrap_or(0)
        }
    }
}

/// The feature `absent` is off, so this compiles although it has no `Totals`.
pub mod for_callers {
    #[traitwire::service(prefix = "till", replicated, node_feature = "absent", events = u64, state = Totals)]
    pub trait Till {
        fn sell(&mut self, cx: &TillContext, item: String, cents: u64) -> u64;

        #[rpc(timer)]
        fn reorder(&mut self, item: String);

        #[rpc(live)]
        fn total(&self, item: String) -> u64;
    }

    /// These would collide with the items of a node, if the macro generated any.
    #[allow(dead_code)]
    pub enum TillReplica {}
    #[allow(dead_code)]
    pub enum TillServer {}
}
