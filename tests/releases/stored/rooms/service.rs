//! Two services with versions, timers and events, which share a log.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcError, ServiceError};
use traitwire_raft::rsm::ApplyContext;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum RoomEvent {
    Held(u32),
    Freed { room: u32, reason: String },
    Upgraded(u32),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema, ServiceError)]
pub(super) enum HoldError {
    #[rpc(code = "already_exists", not_executed)]
    Taken { by: Option<String> },
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(super) struct Cleaning {
    pub(super) room: u32,
}

/// The rooms of a hotel.
#[traitwire::service(prefix = "rooms", replicated, version = 3, oldest = 2, state = Hotel, events = RoomEvent)]
pub(super) trait Rooms {
    /// Holds a room for its caller, and returns the version of the rules.
    fn hold(&mut self, cx: &RoomsContext, room: u32, #[rpc(default = 60)] seconds: u32) -> Result<u32, HoldError>;

    #[rpc(frees_space)]
    fn leave(&mut self, cx: &RoomsContext, room: u32);

    fn close_at(&mut self, cx: &RoomsContext, seconds: u64);

    fn average(&mut self, cx: &ApplyContext, guests: u32) -> u32;

    #[rpc(timer)]
    fn expire(&mut self, cx: &RoomsContext, room: u32, reason: String);

    #[rpc(timer)]
    fn clean(&mut self, cleaning: Cleaning);

    #[rpc(timer, name = "shut")]
    fn close(&mut self, cx: &ApplyContext);

    #[rpc(live)]
    fn held(&self) -> usize;

    #[rpc(live, name = "mine")]
    fn is_mine(&self, cx: &ApplyContext, room: u32) -> bool;

    #[rpc(upgrade)]
    fn convert(&mut self, cx: &RoomsContext, to: u32);
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(super) struct Hotel {
    pub(super) held: BTreeMap<u32, Option<String>>,
    pub(super) cleaned: Vec<u32>,
    pub(super) is_closed: bool,
    #[serde(default)]
    pub(super) upgrades: Vec<u32>,
}

impl Rooms for Hotel {
    fn hold(&mut self, cx: &RoomsContext, room: u32, seconds: u32) -> Result<u32, HoldError> {
        if let Some(by) = self.held.get(&room) {
            return Err(HoldError::Taken { by: by.clone() });
        }
        self.held.insert(room, cx.caller().map(str::to_owned));
        cx.timer(room).after(Duration::from_secs(seconds.into())).expire(room, "late".to_owned());
        cx.emit(RoomEvent::Held(room));
        Ok(cx.version())
    }

    fn leave(&mut self, cx: &RoomsContext, room: u32) {
        cx.timer(room).cancel();
        self.expire(cx, room, "left".to_owned());
    }

    fn close_at(&mut self, cx: &RoomsContext, seconds: u64) {
        let timers: RoomsTimers<'_> = cx.timer("closing").at(Duration::from_secs(seconds));
        timers.close();
    }

    fn average(&mut self, _cx: &ApplyContext, guests: u32) -> u32 {
        self.cleaned.push(0);
        self.held.len() as u32 / guests
    }

    fn expire(&mut self, cx: &RoomsContext, room: u32, reason: String) {
        self.held.remove(&room);
        cx.timer(format_args!("clean {room}")).at(cx.time() + Duration::from_secs(600)).clean(Cleaning { room });
        cx.emit(RoomEvent::Freed { room, reason });
    }

    fn clean(&mut self, cleaning: Cleaning) {
        self.cleaned.push(cleaning.room);
    }

    fn close(&mut self, _cx: &ApplyContext) {
        self.is_closed = true;
    }

    fn held(&self) -> usize {
        self.held.len()
    }

    fn is_mine(&self, cx: &ApplyContext, room: u32) -> bool {
        self.held.get(&room).is_some_and(|by| by.as_deref() == cx.caller())
    }

    fn convert(&mut self, cx: &RoomsContext, to: u32) {
        self.upgrades.push(to);
        cx.emit(RoomEvent::Upgraded(to));
    }
}

/// A service without a prefix, with timers and without events.
#[traitwire::service(replicated)]
pub(super) trait Meter {
    fn measure(&mut self, cx: &MeterContext, x: i8, y: i8, value: f64);

    fn connect(&self) -> usize;

    fn events(&self) -> bool;

    #[rpc(timer)]
    fn forget(&mut self, x: i8, y: i8);
}

/// A state that JSON cannot hold, so that its snapshot is CBOR.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Readings {
    pub(super) inverses: BTreeMap<(i8, i8), f64>,
    pub(super) last: Option<Option<()>>,
    pub(super) wide: (u128, i128, f32),
    pub(super) shapes: Vec<Shape>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Shape {
    Point,
    Letter(char),
    Line(i64, u64),
    Label { text: String, is_shown: bool },
}

impl Meter for Readings {
    fn measure(&mut self, cx: &MeterContext, x: i8, y: i8, value: f64) {
        self.inverses.insert((x, y), 1.0 / value);
        (self.last, self.wide) = (Some(None), (u128::MAX, i128::MIN, 0.1));
        let label = Shape::Label { text: "größe".to_owned(), is_shown: true };
        self.shapes = vec![Shape::Point, Shape::Letter('🦀'), Shape::Line(i64::MIN, u64::MAX), label];
        cx.timer(format!("{x} {y}")).after(Duration::from_secs(3_600)).forget(x, y);
    }

    fn connect(&self) -> usize {
        self.inverses.len()
    }

    fn events(&self) -> bool {
        self.last.is_some()
    }

    fn forget(&mut self, x: i8, y: i8) {
        self.inverses.remove(&(x, y));
    }
}

/// Both services on one log.
pub(super) type Pair = (RoomsCalls<Hotel>, MeterCalls<Readings>);
