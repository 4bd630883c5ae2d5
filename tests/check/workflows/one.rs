//! Invoicing: an invoice is drafted, filled, issued, paid and perhaps refunded.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcError, ServiceError};
use traitwire_raft::table::Table;

use super::{Invariant, mistake};

pub(crate) const MISTAKES: [&str; 8] = [
    "`add_line` multiplies the quantity by the price without a check, which overflows.",
    "`remove_line` leaves the line's amount in the invoice's net sum.",
    "`issue` cuts the customer's name after 8 bytes, which can be inside a character.",
    "`issue` dates the invoice by the system's clock.",
    "`pay` records the payment before it refuses an overpayment.",
    "`pay` books a repeated partial payment again.",
    "The timer `fall_due` adds the late fee to the invoice, but not to the receivables.",
    "`refund` numbers credit notes with a counter that snapshots skip.",
];

pub(crate) const INVARIANTS: &[Invariant<Books>] = &[
    ("the net sum of an invoice is that of its lines", |books| {
        books.invoices.iter().all(|(id, invoice)| {
            invoice.net == books.lines.prefix_by((id.as_str(),)).map(|(_, line)| line.cents).sum::<u64>()
        })
    }),
    ("the receivables are what issued invoices still owe", |books| {
        let issued = books.invoices.values().filter(|invoice| invoice.status == Status::Issued);
        books.receivable == issued.map(|invoice| invoice.total.saturating_sub(invoice.paid)).sum::<u64>()
    }),
    ("refunds stay within payments, and payments within the total", |books| {
        books.invoices.values().all(|invoice| invoice.refunded <= invoice.paid && invoice.paid <= invoice.total)
    }),
];

const MAX_LINE_CENTS: u64 = 1_000_000_000;
const MAX_LINES: u32 = 100;
const LATE_FEE_CENTS: u64 = 500;
const DAY: Duration = Duration::from_secs(86_400);

/// The invoices of a small firm. Amounts are in cents.
#[traitwire::service(prefix = "invoices", replicated)]
pub(crate) trait Invoices {
    /// Sets the tax on invoices that are issued from now on, at most 50 percent.
    #[rpc(idempotent)]
    fn set_tax(&mut self, percent: u8) -> Result<(), InvoiceError>;

    /// Starts an invoice and returns its id, such as `INV-7`.
    fn draft(&mut self, customer: String) -> Result<String, InvoiceError>;

    /// Adds a line to a draft and returns the line's number.
    fn add_line(&mut self, id: String, article: String, quantity: u32, price: u64) -> Result<u32, InvoiceError>;

    /// Removes a line from a draft, if it is there.
    #[rpc(idempotent)]
    fn remove_line(&mut self, id: String, line: u32) -> Result<(), InvoiceError>;

    /// Issues a draft that has lines. It is due in 1 to 90 days.
    fn issue(&mut self, cx: &InvoicesContext, id: String, days: u16) -> Result<Invoice, InvoiceError>;

    /// Books a payment, once for each `reference` of the bank.
    #[rpc(idempotent)]
    fn pay(&mut self, cx: &InvoicesContext, id: String, reference: String, cents: u64) -> Result<(), InvoiceError>;

    /// Refunds some of a paid invoice and returns the number of the credit note.
    fn refund(&mut self, id: String, cents: u64) -> Result<u64, InvoiceError>;

    /// Voids an invoice of which nothing is paid.
    #[rpc(idempotent)]
    fn void(&mut self, cx: &InvoicesContext, id: String) -> Result<(), InvoiceError>;

    /// Charges the late fee.
    #[rpc(timer)]
    fn fall_due(&mut self, id: String);

    /// An invoice, by its id.
    fn invoice(&self, id: String) -> Option<Invoice>;

    /// The lines of an invoice, with their numbers.
    fn lines(&self, id: String) -> Vec<(u32, Line)>;

    /// What all customers owe.
    fn receivable(&self) -> u64;
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) enum Status {
    #[default]
    Draft,
    Issued,
    Paid,
    Void,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Invoice {
    customer: String,
    status: Status,
    lines_added: u32,
    net: u64,
    /// The net sum with tax and any late fee.
    total: u64,
    paid: u64,
    refunded: u64,
    /// Milliseconds since 1970.
    issued_at: u64,
    /// What the customer should write on the transfer.
    purpose: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Line {
    article: String,
    quantity: u32,
    cents: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
pub(crate) enum InvoiceError {
    /// There is no such invoice.
    #[rpc(code = "not_found", not_executed)]
    Unknown,
    /// A text is empty or too long, or a number is out of range.
    #[rpc(code = "invalid_argument", not_executed)]
    Invalid,
    /// The invoice is not ready for this step, or is past it.
    #[rpc(code = "failed_precondition", not_executed)]
    WrongStatus,
    /// The amount is more than is left.
    #[rpc(code = "failed_precondition", not_executed)]
    TooMuch { left: u64 },
    /// The call failed.
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Books {
    drafted: u64,
    tax_percent: u8,
    receivable: u64,
    credit_notes: u64,
    #[serde(skip)]
    last_credit_note: u64,
    invoices: Table<String, Invoice>,
    lines: Table<(String, u32), Line>,
    payments: Table<(String, String), u64>,
}

fn is_text(text: &str) -> bool {
    !text.trim().is_empty() && text.len() <= 100
}

impl Books {
    fn find(&self, id: &str, status: Status) -> Result<Invoice, InvoiceError> {
        let invoice = self.invoices.get(id).ok_or(InvoiceError::Unknown)?;
        if invoice.status == status { Ok(invoice) } else { Err(InvoiceError::WrongStatus) }
    }
}

impl Invoices for Books {
    fn set_tax(&mut self, percent: u8) -> Result<(), InvoiceError> {
        if percent > 50 {
            return Err(InvoiceError::Invalid);
        }
        self.tax_percent = percent;
        Ok(())
    }

    fn draft(&mut self, customer: String) -> Result<String, InvoiceError> {
        if !is_text(&customer) {
            return Err(InvoiceError::Invalid);
        }
        self.drafted += 1;
        let id = format!("INV-{}", self.drafted);
        self.invoices.insert(id.clone(), Invoice { customer, ..Invoice::default() });
        Ok(id)
    }

    fn add_line(&mut self, id: String, article: String, quantity: u32, price: u64) -> Result<u32, InvoiceError> {
        let mut invoice = self.find(&id, Status::Draft)?;
        let cents = if mistake(1) { price * u64::from(quantity) } else { price.saturating_mul(quantity.into()) };
        if !is_text(&article) || !(1..=MAX_LINE_CENTS).contains(&cents) || invoice.lines_added == MAX_LINES {
            return Err(InvoiceError::Invalid);
        }
        invoice.lines_added += 1;
        invoice.net += cents;
        let number = invoice.lines_added;
        self.lines.insert((id.clone(), number), Line { article, quantity, cents });
        self.invoices.insert(id, invoice);
        Ok(number)
    }

    fn remove_line(&mut self, id: String, line: u32) -> Result<(), InvoiceError> {
        let mut invoice = self.find(&id, Status::Draft)?;
        let Some(removed) = self.lines.remove(&(id.clone(), line)) else { return Ok(()) };
        invoice.net -= removed.cents;
        if !mistake(2) {
            self.invoices.insert(id, invoice);
        }
        Ok(())
    }

    fn issue(&mut self, cx: &InvoicesContext, id: String, days: u16) -> Result<Invoice, InvoiceError> {
        let mut invoice = self.find(&id, Status::Draft)?;
        if !(1..=90).contains(&days) {
            return Err(InvoiceError::Invalid);
        }
        if invoice.net == 0 {
            return Err(InvoiceError::WrongStatus);
        }
        let name = &invoice.customer;
        let short = if mistake(3) { name[..name.len().min(8)].to_owned() } else { name.chars().take(8).collect() };
        let now = if mistake(4) { SystemTime::now() } else { cx.wall_time() };
        invoice.purpose = format!("{id} {short}");
        invoice.issued_at = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        invoice.total = invoice.net + invoice.net * u64::from(self.tax_percent) / 100;
        invoice.status = Status::Issued;
        self.receivable += invoice.total;
        cx.timer(&id).after(DAY * days.into()).fall_due(id.clone());
        self.invoices.insert(id, invoice.clone());
        Ok(invoice)
    }

    fn pay(&mut self, cx: &InvoicesContext, id: String, reference: String, cents: u64) -> Result<(), InvoiceError> {
        let mut invoice = self.invoices.get(&id).ok_or(InvoiceError::Unknown)?;
        if !is_text(&reference) || cents == 0 {
            return Err(InvoiceError::Invalid);
        }
        let payment = (id.clone(), reference);
        let is_booked = self.payments.contains_key(&payment);
        if is_booked && (!mistake(6) || invoice.status == Status::Paid) {
            return Ok(());
        }
        if invoice.status != Status::Issued {
            return Err(InvoiceError::WrongStatus);
        }
        if mistake(5) {
            self.payments.insert(payment.clone(), cents);
        }
        let left = invoice.total - invoice.paid;
        if cents > left {
            return Err(InvoiceError::TooMuch { left });
        }
        self.payments.insert(payment, cents);
        self.receivable -= cents;
        invoice.paid += cents;
        if cents == left {
            invoice.status = Status::Paid;
            cx.timer(&id).cancel();
        }
        self.invoices.insert(id, invoice);
        Ok(())
    }

    fn refund(&mut self, id: String, cents: u64) -> Result<u64, InvoiceError> {
        let mut invoice = self.find(&id, Status::Paid)?;
        let left = invoice.paid - invoice.refunded;
        if cents == 0 {
            return Err(InvoiceError::Invalid);
        }
        if cents > left {
            return Err(InvoiceError::TooMuch { left });
        }
        invoice.refunded += cents;
        self.invoices.insert(id, invoice);
        let counter = if mistake(8) { &mut self.last_credit_note } else { &mut self.credit_notes };
        *counter += 1;
        Ok(*counter)
    }

    fn void(&mut self, cx: &InvoicesContext, id: String) -> Result<(), InvoiceError> {
        let mut invoice = self.invoices.get(&id).ok_or(InvoiceError::Unknown)?;
        if invoice.paid > 0 {
            return Err(InvoiceError::WrongStatus);
        }
        if invoice.status == Status::Issued {
            self.receivable -= invoice.total;
            cx.timer(&id).cancel();
        }
        invoice.status = Status::Void;
        self.invoices.insert(id, invoice);
        Ok(())
    }

    fn fall_due(&mut self, id: String) {
        let Ok(mut invoice) = self.find(&id, Status::Issued) else { return };
        invoice.total += LATE_FEE_CENTS;
        self.invoices.insert(id, invoice);
        if !mistake(7) {
            self.receivable += LATE_FEE_CENTS;
        }
    }

    fn invoice(&self, id: String) -> Option<Invoice> {
        self.invoices.get(&id)
    }

    fn lines(&self, id: String) -> Vec<(u32, Line)> {
        self.lines.prefix_by((id.as_str(),)).map(|((_, number), line)| (number, line)).collect()
    }

    fn receivable(&self) -> u64 {
        self.receivable
    }
}

#[tokio::test]
async fn a_late_invoice_is_paid_and_refunded() {
    let server = InvoicesServer::local(Books::default());
    let invoices = InvoicesStub::new(server.client());
    invoices.set_tax(20).await.unwrap();
    let id = invoices.draft("Ada".to_owned()).await.unwrap();
    invoices.add_line(id.clone(), "paper".to_owned(), 4, 250).await.unwrap();
    let ink = invoices.add_line(id.clone(), "ink".to_owned(), 1, 900).await.unwrap();
    invoices.remove_line(id.clone(), ink).await.unwrap();
    assert_eq!(invoices.lines(id.clone()).await.unwrap().len(), 1);
    assert_eq!(invoices.issue(id.clone(), 14).await.unwrap().total, 1_200);
    for _ in 0..2 {
        invoices.pay(id.clone(), "first".to_owned(), 200).await.unwrap();
    }
    server.advance(DAY * 14);
    assert_eq!(invoices.receivable().await.unwrap(), 1_500);
    invoices.pay(id.clone(), "second".to_owned(), 1_500).await.unwrap();
    assert_eq!(invoices.refund(id.clone(), 500).await.unwrap(), 1);
    assert!(matches!(invoices.void(id.clone()).await, Err(InvoiceError::WrongStatus)));
    assert_eq!(invoices.invoice(id).await.unwrap().unwrap().status, Status::Paid);
}
