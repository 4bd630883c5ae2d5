//! Input that no correct caller sends.

mod bytes;
mod fuzz;
mod other_clients;
mod raw_http;
mod unauthenticated;
