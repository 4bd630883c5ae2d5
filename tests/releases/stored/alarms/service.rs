//! A service that meets the rules of timers and keys which have changed. It compiles against d3403db9 and all later
//! releases, so `.ci/build-commit COMMIT alarms` can build a node of it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

#[traitwire::service(prefix = "alarms", replicated)]
pub(super) trait Alarms {
    /// Sets a timer for each name, without a volume. All are due at once.
    fn set(&mut self, cx: &AlarmsContext, names: Vec<String>);

    /// `faulty` panics, and `backdating` sets the timer `backdated` to a time that has passed.
    #[rpc(timer)]
    fn ring(&mut self, cx: &AlarmsContext, name: String, #[rpc(default = Some(3))] volume: Option<u8>);

    /// The names of the timers that have run, in their order.
    fn rung(&self) -> Vec<String>;

    /// The volumes that they got.
    fn volumes(&self) -> Vec<Option<u8>>;

    /// Returns the number of guests.
    fn invite(&mut self, name: String) -> u64;

    /// Returns the share of each guest, and panics if there is none.
    fn share(&mut self, cents: u64) -> u64;

    /// What `share` has given out.
    fn shared(&self) -> u64;
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Clock {
    rung: Vec<String>,
    volumes: Vec<Option<u8>>,
    guests: Vec<String>,
    shared: u64,
}

impl Alarms for Clock {
    fn set(&mut self, cx: &AlarmsContext, names: Vec<String>) {
        for name in names {
            cx.timer(&name).after(Duration::ZERO).ring(name.clone(), None);
        }
    }

    fn ring(&mut self, cx: &AlarmsContext, name: String, volume: Option<u8>) {
        assert_ne!(name, "faulty", "this timer always panics");
        if name == "backdating" {
            cx.timer("backdated").at(Duration::ZERO).ring("backdated".to_owned(), Some(1));
        }
        self.rung.push(name);
        self.volumes.push(volume);
    }

    fn rung(&self) -> Vec<String> {
        self.rung.clone()
    }

    fn volumes(&self) -> Vec<Option<u8>> {
        self.volumes.clone()
    }

    fn invite(&mut self, name: String) -> u64 {
        self.guests.push(name);
        self.guests.len() as u64
    }

    fn share(&mut self, cents: u64) -> u64 {
        self.shared += cents;
        cents / self.guests.len() as u64
    }

    fn shared(&self) -> u64 {
        self.shared
    }
}
