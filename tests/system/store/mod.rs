//! The store beyond gets and puts: its clients, engines, leases and watches.

mod async_kv;
mod client;
mod client_members;
mod engines;
mod history;
mod kv_service;
mod leases;
mod watch;
