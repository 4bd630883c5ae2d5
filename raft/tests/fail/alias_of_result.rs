//! Aliases of `Result` in replicated services.
#![deny(deprecated)]
type BankResult<T> = Result<T, String>;

#[traitwire::service(replicated, atomic)]
trait Bank {
    fn transfer(&mut self, cents: u64) -> BankResult<()>;
    #[rpc(err_is_reply)]
    fn wire(&mut self, cents: u64) -> BankResult<()>;
    fn total(&self) -> u64;
}

#[traitwire::service(replicated)]
trait Till {
    #[rpc(err_is_reply)]
    fn pay(&mut self, cents: u64) -> traitwire::RpcResult<()>;
}

fn main() {}
