//! Services whose mistake shows only beyond a limit that a call has set. Each refuses a limit of 0.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use traitwire::{RpcError, RpcResult};

use crate::finds;

/// An id of 1 would stay right when the check lowers the numbers.
const FIRST_ID: u64 = 1_000;

#[traitwire::service(prefix = "parking", replicated)]
trait Parking {
    fn open_lot(&mut self, spaces: u32) -> RpcResult<u64>;
    fn park(&mut self, lot_id: u64, plate: String) -> RpcResult<()>;
    fn leave(&mut self, lot_id: u64, plate: String) -> bool;
}

#[derive(Serialize, Deserialize)]
struct Lot {
    spaces: u32,
    plates: BTreeSet<String>,
}

#[derive(Default, Serialize, Deserialize)]
struct Lots<const HAS_MISTAKE: bool>(BTreeMap<u64, Lot>);

impl<const HAS_MISTAKE: bool> Parking for Lots<HAS_MISTAKE> {
    fn open_lot(&mut self, spaces: u32) -> RpcResult<u64> {
        if spaces == 0 {
            return Err(RpcError::invalid_argument("a lot needs a space"));
        }
        let lot_id = FIRST_ID + self.0.len() as u64;
        self.0.insert(lot_id, Lot { spaces, plates: BTreeSet::new() });
        Ok(lot_id)
    }

    fn park(&mut self, lot_id: u64, plate: String) -> RpcResult<()> {
        let lot = self.0.get_mut(&lot_id).ok_or_else(|| RpcError::invalid_argument("no such lot"))?;
        if lot.plates.contains(&plate) {
            return Err(RpcError::invalid_argument("the car is parked already"));
        }
        let has_space = lot.plates.len() < lot.spaces as usize;
        if has_space || HAS_MISTAKE {
            lot.plates.insert(plate);
        }
        if has_space { Ok(()) } else { Err(RpcError::resource_exhausted("the lot is full")) }
    }

    fn leave(&mut self, lot_id: u64, plate: String) -> bool {
        self.0.get_mut(&lot_id).is_some_and(|lot| lot.plates.remove(&plate))
    }
}

finds!(a_limit_of_a_thing_with_an_issued_id, ParkingCalls, Lots, ["plates", "the lot is full"]);

#[traitwire::service(prefix = "tasks", replicated)]
trait Tasks {
    fn submit(&mut self, retries: u32) -> RpcResult<u64>;
    fn claim(&mut self, task_id: u64) -> RpcResult<u64>;
    fn fail(&mut self, lease_id: u64) -> RpcResult<()>;
    fn finish(&mut self, lease_id: u64) -> bool;
}

#[derive(Serialize, Deserialize)]
struct Lease {
    task_id: u64,
    retries: u32,
}

#[derive(Default, Serialize, Deserialize)]
struct Queue<const HAS_MISTAKE: bool> {
    issued_ids: u64,
    /// The retries that each task has left.
    ready: BTreeMap<u64, u32>,
    leases: BTreeMap<u64, Lease>,
}

impl<const HAS_MISTAKE: bool> Queue<HAS_MISTAKE> {
    fn issue_id(&mut self) -> u64 {
        self.issued_ids += 1;
        FIRST_ID + self.issued_ids
    }
}

impl<const HAS_MISTAKE: bool> Tasks for Queue<HAS_MISTAKE> {
    fn submit(&mut self, retries: u32) -> RpcResult<u64> {
        if retries == 0 {
            return Err(RpcError::invalid_argument("a task needs a retry"));
        }
        let task_id = self.issue_id();
        self.ready.insert(task_id, retries);
        Ok(task_id)
    }

    fn claim(&mut self, task_id: u64) -> RpcResult<u64> {
        let retries = self.ready.remove(&task_id).ok_or_else(|| RpcError::invalid_argument("the task is not ready"))?;
        let lease_id = self.issue_id();
        self.leases.insert(lease_id, Lease { task_id, retries });
        Ok(lease_id)
    }

    fn fail(&mut self, lease_id: u64) -> RpcResult<()> {
        let lease = self.leases.remove(&lease_id).ok_or_else(|| RpcError::invalid_argument("no such lease"))?;
        if lease.retries > 0 || HAS_MISTAKE {
            self.ready.insert(lease.task_id, lease.retries - 1);
        }
        Ok(())
    }

    fn finish(&mut self, lease_id: u64) -> bool {
        self.leases.remove(&lease_id).is_some()
    }
}

finds!(a_limit_that_takes_two_commands_in_turn, TasksCalls, Queue, ["tasks.fail", "subtract with overflow"]);
