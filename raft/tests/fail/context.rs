//! The context of a service without effects.

#[traitwire::service(replicated)]
trait Lots {
    fn open(&mut self, cx: &LotsContext, lot: u64);
}

// A message of the same name causes neither an error nor a warning.
type BidsContext = u64;

#[traitwire::service(replicated)]
trait Bids {
    fn place(&mut self, cx: &BidsContext, lot: u64);
}

fn main() {}
