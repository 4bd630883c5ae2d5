//! Detects which traits an error type implements, at the point where generated code knows the type.
//!
//! An error type of a method may convert into an [`RpcError`], implement [`ServiceError`] or implement `Display`.
//! None of these is required, and a generic function in Rust cannot ask whether its parameter implements a trait. But
//! a method call on a known type can: it picks the first implementation that applies, and tries `&Probe` before
//! `&&Probe`. So `(&Probe::<E>::new()).status()` is [`HasStatus::status`] if `E` converts into an [`RpcError`], and
//! [`NoStatus::status`] otherwise.

use std::error::Error;
use std::fmt::{Debug, Display};
use std::marker::PhantomData;

use traitwire_schema::Code;
use traitwire_schema::doc_comment::description;

use crate::error::{RpcError, ServiceError};
use crate::log::with_causes;

/// Converts a typed error into an [`RpcError`]; `None` if its type has no such conversion.
pub type Status<E> = fn(E) -> Option<RpcError>;

/// The receiver of the method calls that ask about the error type `E`.
#[derive(Debug)]
pub struct Probe<E>(PhantomData<fn() -> E>);

impl<E> Probe<E> {
    /// A probe for `E`.
    #[must_use]
    pub const fn new() -> Self {
        Self(PhantomData)
    }
}

impl<E> Default for Probe<E> {
    fn default() -> Self {
        Self::new()
    }
}

/// The answer for types that convert into an [`RpcError`].
pub trait HasStatus<E> {
    /// The conversion.
    fn status(&self) -> Status<E>;
}

impl<E: Into<RpcError>> HasStatus<E> for Probe<E> {
    fn status(&self) -> Status<E> {
        |error| Some(error.into())
    }
}

/// The answer for all other types.
pub trait NoStatus<E> {
    /// A function that returns `None`.
    fn status(&self) -> Status<E>;
}

impl<E> NoStatus<E> for &Probe<E> {
    fn status(&self) -> Status<E> {
        |_| None
    }
}

/// The answer for types that list their codes.
pub trait HasCodes {
    /// The codes.
    fn codes(&self) -> &'static [Code];
}

impl<E: ServiceError> HasCodes for Probe<E> {
    fn codes(&self) -> &'static [Code] {
        E::CODES
    }
}

/// The answer for all other types.
pub trait NoCodes {
    /// No codes.
    fn codes(&self) -> &'static [Code];
}

impl<E> NoCodes for &Probe<E> {
    fn codes(&self) -> &'static [Code] {
        &[]
    }
}

/// The receiver of the method call that asks for the text of an error.
#[derive(Debug)]
pub struct Shown<'a, E>(pub &'a E);

/// The answer for types that implement `Display`.
pub trait HasText {
    /// The text of the error.
    fn text(&self, docs: &str) -> String;
}

impl<E: Display> HasText for Shown<'_, E> {
    fn text(&self, _docs: &str) -> String {
        self.0.to_string()
    }
}

/// The answer for all other types.
pub trait NoText {
    /// The doc comment, or the name in words.
    fn text(&self, docs: &str) -> String;
}

impl<E> NoText for &Shown<'_, E> {
    fn text(&self, docs: &str) -> String {
        description(docs)
    }
}

/// What the log says about a hidden variant of a type that implements `Error`.
pub trait LogsCauses {
    /// Its text and those of its causes.
    fn logged_text(&self, docs: &str) -> String;
}

impl<E: Error> LogsCauses for &&&Shown<'_, E> {
    fn logged_text(&self, _docs: &str) -> String {
        with_causes(self.0)
    }
}

/// The same for other types that implement `Display`.
pub trait LogsDisplay {
    /// Its text.
    fn logged_text(&self, docs: &str) -> String;
}

impl<E: Display> LogsDisplay for &&Shown<'_, E> {
    fn logged_text(&self, _docs: &str) -> String {
        self.0.to_string()
    }
}

/// The same for other types that implement `Debug`.
pub trait LogsDebug {
    /// The variant with its data.
    fn logged_text(&self, docs: &str) -> String;
}

impl<E: Debug> LogsDebug for &Shown<'_, E> {
    fn logged_text(&self, _docs: &str) -> String {
        format!("{:?}", self.0)
    }
}

/// The same for all other types.
pub trait LogsDocs {
    /// The doc comment, or the name in words.
    fn logged_text(&self, docs: &str) -> String;
}

impl<E> LogsDocs for Shown<'_, E> {
    fn logged_text(&self, docs: &str) -> String {
        description(docs)
    }
}
