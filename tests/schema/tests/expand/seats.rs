//! A replicated service in its third version, with the type of its state and an upgrade method.

#[service(prefix = "seats", replicated, version = 3, oldest = 2, state = Hall<Seat, u8>)]
pub trait Seats {
    /// Converts the state.
    #[rpc(upgrade)]
    fn convert(&mut self, cx: &ApplyContext, to: u32);

    fn book(&mut self, booking: Booking) -> u32;
}
