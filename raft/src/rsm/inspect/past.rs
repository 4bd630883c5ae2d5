//! Shows the state of a playback as a node shows its own.

use traitwire::RpcResult;
use traitwire::sync::Mutex;

use super::rows::Selection;
use super::{EncodedPage, Filter, only_row, read_events, read_key, read_tables, read_timers, selection_for};
use crate::rsm::state::playback::Playback;
use crate::services::state::{
    StateEventsArgs, StateEventsReply, StateGetArgs, StateGetReply, StateKeyArgs, StateKeyReply, StateReader,
    StateRowsArgs, StateRowsReply, StateTablesReply, StateTimersArgs, StateTimersReply,
};

pub(crate) struct PastState(Mutex<Playback>);

impl PastState {
    pub(crate) fn new(playback: Playback) -> Self {
        Self(Mutex::new(playback))
    }
}

#[traitwire::async_trait]
impl StateReader for PastState {
    async fn tables(&self) -> RpcResult<StateTablesReply> {
        read_tables(&self.0.lock().state)
    }

    async fn get(&self, args: StateGetArgs) -> RpcResult<StateGetReply> {
        let state = &self.0.lock().state;
        let page = EncodedPage::read(state, &args.table, selection_for(&args), Filter::default(), args.value_bytes)?;
        Ok(only_row(page.decode()))
    }

    async fn rows(&self, args: StateRowsArgs) -> RpcResult<StateRowsReply> {
        let filter = Filter::parse(&args.conditions)?;
        let state = &self.0.lock().state;
        let page = EncodedPage::read(state, &args.table, Selection::Range(&args), filter, args.value_bytes)?;
        Ok(page.decode())
    }

    async fn timers(&self, args: StateTimersArgs) -> RpcResult<StateTimersReply> {
        read_timers(&self.0.lock().state, &args)
    }

    async fn events(&self, args: StateEventsArgs) -> RpcResult<StateEventsReply> {
        read_events(&self.0.lock().state, &args)
    }

    async fn key(&self, args: StateKeyArgs) -> RpcResult<StateKeyReply> {
        read_key(&self.0.lock().state, &args)
    }
}
