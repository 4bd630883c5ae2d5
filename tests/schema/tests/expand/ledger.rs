//! A replicated service, with a borrowed parameter, a check, a context and an error of its own.

#[service(prefix = "ledger", replicated)]
pub trait Ledger {
    /// Adds money.
    fn deposit(&mut self, cx: &ApplyContext, #[rpc(check = check_name)] account: &str, cents: u64) -> Result<u64, LedgerError>;

    /// Counts the accounts.
    fn accounts(&self) -> u64;
}
