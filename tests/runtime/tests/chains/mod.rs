//! Services that call each other: what crosses from one call to the next, and what stays with its own.

mod deadlines;
mod promises;
mod property;

/// A URL at which no server listens.
const DOWN: &str = "http://127.0.0.1:9";
