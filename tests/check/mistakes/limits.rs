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
