//! Input that no correct caller sends.

mod bytes;
mod fuzz;
mod raw_http;
mod unauthenticated;
