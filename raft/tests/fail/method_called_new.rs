//! The stub of a replicated service has constructors with these names.

#[traitwire::service(replicated)]
trait Lots {
    fn new(&mut self, lot: u64);
    fn cluster(&self) -> String;
}

fn main() {}
