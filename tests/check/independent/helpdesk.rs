//! A help desk. Mistake: `close` forgets that a timer may have escalated the ticket, so `queue` panics on a stale row.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire_raft::table::{Table, TableSet};

const ESCALATE_AFTER: Duration = Duration::from_secs(4 * 60 * 60);
const MAX_SUBJECT_CHARS: usize = 200;

/// Support tickets, in the order of their urgency.
#[traitwire::service(prefix = "helpdesk", replicated, events = TicketEvent)]
pub(crate) trait Helpdesk {
    /// Opens a ticket and returns its number. A long subject is cut.
    fn report(&mut self, cx: &HelpdeskContext, subject: String, priority: Priority) -> u64;

    /// Closes a ticket, if it is open.
    #[rpc(idempotent, frees_space)]
    fn close(&mut self, cx: &HelpdeskContext, number: u64);

    /// Moves a ticket that has waited for four hours among the urgent ones.
    #[rpc(timer)]
    fn escalate(&mut self, cx: &HelpdeskContext, number: u64);

    /// The next 20 tickets to work on.
    fn queue(&self) -> Vec<Ticket>;
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Priority {
    Urgent,
    Normal,
    Low,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Ticket {
    number: u64,
    subject: String,
    /// The priority that the customer chose.
    priority: Priority,
    is_escalated: bool,
}

impl Ticket {
    fn rank(&self) -> u8 {
        if self.is_escalated { Priority::Urgent as u8 } else { self.priority as u8 }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TicketEvent {
    Escalated(u64),
    Closed(u64),
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct State<const HAS_MISTAKE: bool> {
    reported: u64,
    tickets: Table<u64, Ticket>,
    by_rank: TableSet<(u8, u64)>,
}

impl<const HAS_MISTAKE: bool> Helpdesk for State<HAS_MISTAKE> {
    fn report(&mut self, cx: &HelpdeskContext, subject: String, priority: Priority) -> u64 {
        self.reported += 1;
        let number = self.reported;
        let subject = subject.chars().take(MAX_SUBJECT_CHARS).collect();
        let ticket = Ticket { number, subject, priority, is_escalated: false };
        self.by_rank.insert((ticket.rank(), number));
        self.tickets.insert(number, ticket);
        cx.timer(number).after(ESCALATE_AFTER).escalate(number);
        number
    }

    fn close(&mut self, cx: &HelpdeskContext, number: u64) {
        let Some(ticket) = self.tickets.remove(&number) else { return };
        let rank = if HAS_MISTAKE { ticket.priority as u8 } else { ticket.rank() };
        self.by_rank.remove(&(rank, number));
        cx.timer(number).cancel();
        cx.emit(TicketEvent::Closed(number));
    }

    fn escalate(&mut self, cx: &HelpdeskContext, number: u64) {
        let Some(mut ticket) = self.tickets.get_mut(&number) else { return };
        self.by_rank.remove(&(ticket.rank(), number));
        ticket.is_escalated = true;
        self.by_rank.insert((ticket.rank(), number));
        cx.emit(TicketEvent::Escalated(number));
    }

    fn queue(&self) -> Vec<Ticket> {
        let numbers = self.by_rank.iter().take(20).map(|(_, number)| number);
        numbers.map(|number| self.tickets.get(&number).expect("the index has only open tickets")).collect()
    }
}
