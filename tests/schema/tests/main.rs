//! The tests of schemas, documents and the code generator, in one program: what they share is compiled once.
#![allow(clippy::unwrap_used)]

mod common;

mod arguments;
mod catalogue;
mod check;
mod diff;
mod documents;
mod examples;
mod expand;
mod extensions;
mod file_options;
mod generator;
mod index;
mod keys;
mod openapi;
mod pages;
mod proto;
mod summaries;
mod testing;
mod type_names;
