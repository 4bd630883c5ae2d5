//! The schemas of arguments, for the checks that serde cannot make.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use traitwire_schema::{ArgumentRules, MethodDescriptor};

use crate::sync::RwLock;

/// The rules of a method. They are derived once, and found again by the address of its descriptor.
pub(super) fn rules(method: &'static MethodDescriptor) -> Arc<ArgumentRules> {
    static ALL: LazyLock<RwLock<BTreeMap<usize, Arc<ArgumentRules>>>> = LazyLock::new(RwLock::default);
    let address = std::ptr::from_ref(method).addr();
    if let Some(rules) = ALL.read().get(&address) {
        return Arc::clone(rules);
    }
    let rules = Arc::new(ArgumentRules::new(method));
    ALL.write().insert(address, Arc::clone(&rules));
    rules
}
