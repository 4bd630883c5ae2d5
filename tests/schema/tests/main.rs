//! The tests of schemas, documents and the code generator, in one program: what they share is compiled once.
#![allow(clippy::unwrap_used)]

mod common;

mod arguments;
mod catalogue;
mod check;
mod descriptions;
mod diff;
mod documents;
mod examples;
mod expand;
mod index;
mod keys;
mod pages;
mod public;
mod summaries;
mod testing;
mod type_names;
