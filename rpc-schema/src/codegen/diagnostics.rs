//! Compile errors, each on the tokens that it is about. They are collected, so that one run reports all of them.

use proc_macro2::{Span, TokenStream};
use quote::ToTokens;

/// The errors found so far, in order.
#[derive(Default)]
pub(super) struct Diagnostics {
    errors: Vec<syn::Error>,
}

impl Diagnostics {
    /// Reports an error on all of `tokens`.
    pub(super) fn report(&mut self, tokens: impl ToTokens, message: impl std::fmt::Display) {
        self.errors.push(syn::Error::new_spanned(tokens, message));
    }

    /// Reports an error at a place.
    pub(super) fn report_at(&mut self, span: Span, message: impl std::fmt::Display) {
        self.errors.push(syn::Error::new(span, message));
    }

    /// Adds an error of the Rust parser.
    pub(super) fn push(&mut self, error: syn::Error) {
        self.errors.push(error);
    }

    /// The value of `result`. An error is added to the others instead.
    pub(super) fn ok_or_push<T>(&mut self, result: syn::Result<T>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.push(error);
                None
            }
        }
    }

    /// How many errors there are. Comparing two counts shows whether the checks between them have passed.
    pub(super) fn count(&self) -> usize {
        self.errors.len()
    }

    /// Drops the errors that were reported after the first `count`, so that a better one can replace them.
    pub(super) fn truncate(&mut self, count: usize) {
        self.errors.truncate(count);
    }

    /// One `compile_error!` for each error.
    pub(super) fn into_compile_errors(self) -> TokenStream {
        self.errors.iter().map(syn::Error::to_compile_error).collect()
    }

    /// All errors as one, if there are any.
    pub(super) fn into_result(self) -> syn::Result<()> {
        let mut errors = self.errors.into_iter();
        let Some(mut all) = errors.next() else { return Ok(()) };
        all.extend(errors);
        Err(all)
    }
}
