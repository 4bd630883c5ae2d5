//! The accounts of several tenants. Each tenant lives in one cluster, so more clusters take more tenants.
//! `cargo run --example ledger -- cluster` starts three nodes.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcError, ServiceError};
use traitwire_raft::table::Table;

/// Accounts, between which the money of each tenant moves.
#[traitwire::service(prefix = "ledger", replicated, state = Books)]
trait Ledger {
    /// Makes this cluster the home of a tenant.
    #[rpc(idempotent)]
    fn add_tenant(&mut self, tenant: String) -> Result<(), LedgerError>;

    /// Opens accounts with this much money in each, and returns the number of the first. The others follow it.
    fn open(&mut self, tenant: String, accounts: u16, cents: u32) -> Result<u64, LedgerError>;

    /// Moves money between two accounts of a tenant.
    fn transfer(&mut self, tenant: String, from: u64, to: u64, cents: u64) -> Result<(), LedgerError>;

    /// The money in an account.
    fn balance(&self, tenant: &str, account: u64) -> Result<u64, LedgerError>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
enum LedgerError {
    /// This cluster is not the home of the tenant.
    #[rpc(code = "failed_precondition", not_executed)]
    WrongCluster,
    /// The name of the tenant has more than 64 bytes.
    #[rpc(code = "invalid_argument", not_executed)]
    LongName,
    /// The tenant has no such account.
    #[rpc(code = "not_found", not_executed)]
    NoAccount,
    /// The account does not hold that much.
    #[rpc(code = "failed_precondition", not_executed)]
    TooLittle,
    /// The call failed.
    #[rpc(transparent)]
    Call(RpcError),
}

/// The name of a tenant is in the key of each of its accounts.
const TENANT_BYTES_MAX: usize = 64;

/// The books of the tenants that live in this cluster.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct Books {
    /// Without this list, a call that reaches the wrong cluster would open accounts there.
    tenants: BTreeSet<String>,
    /// How many accounts were ever opened.
    opened: u64,
    /// The accounts, by their tenants and numbers.
    accounts: Table<(String, u64), Account>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Account {
    cents: u64,
}

impl Books {
    fn check_home(&self, tenant: &str) -> Result<(), LedgerError> {
        if self.tenants.contains(tenant) { Ok(()) } else { Err(LedgerError::WrongCluster) }
    }
}

impl Ledger for Books {
    fn add_tenant(&mut self, tenant: String) -> Result<(), LedgerError> {
        if tenant.len() > TENANT_BYTES_MAX {
            return Err(LedgerError::LongName);
        }
        self.tenants.insert(tenant);
        Ok(())
    }

    fn open(&mut self, tenant: String, accounts: u16, cents: u32) -> Result<u64, LedgerError> {
        self.check_home(&tenant)?;
        let first = self.opened + 1;
        self.opened += u64::from(accounts);
        for number in first..=self.opened {
            self.accounts.insert((tenant.clone(), number), Account { cents: cents.into() });
        }
        Ok(first)
    }

    fn transfer(&mut self, tenant: String, from: u64, to: u64, cents: u64) -> Result<(), LedgerError> {
        let left = self.balance(&tenant, from)?.checked_sub(cents).ok_or(LedgerError::TooLittle)?;
        let received = self.balance(&tenant, to)?.saturating_add(cents);
        if from != to {
            self.accounts.insert((tenant.clone(), from), Account { cents: left });
            self.accounts.insert((tenant, to), Account { cents: received });
        }
        Ok(())
    }

    fn balance(&self, tenant: &str, account: u64) -> Result<u64, LedgerError> {
        self.check_home(tenant)?;
        let found = self.accounts.get_by((tenant, &account)).ok_or(LedgerError::NoAccount)?;
        Ok(found.cents)
    }
}

fn main() -> std::process::ExitCode {
    LedgerReplica::main(Books::default)
}

#[test]
#[ignore = "slow: calls that open thousands of accounts"]
fn the_service_holds() {
    traitwire_raft::replicated::check::<LedgerCalls<Books>>(Books::default).calls(100).run();
}
