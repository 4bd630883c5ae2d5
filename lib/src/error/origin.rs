//! Which call an error is about.
//!
//! "Not executed" is a promise about one call. Suppose that a handler charges a card, and then passes on the error of
//! a call to a mail service that is down. The mail was not sent, but the handler has run, and a caller that believed
//! the promise would charge the card again.
//!
//! So a client marks each error that it returns as that of another call. Where a handler or a layer returns a marked
//! error, it loses its promise. The mark stays in the process, and is no part of the error's JSON or of its equality.

use std::time::Duration;

use super::{Cause, Executed, RpcError, TYPED_ERROR, Uncompared};
use crate::log::{LogThrottle, brief};

/// How often the reasons of failed calls to other services are logged. While one is down, every call has one.
const LOG_INTERVAL: Duration = Duration::from_millis(100);

/// What a caller reads in place of a message that may name the address of another service.
const HIDDEN_MESSAGE: &str = "a call to another service has failed; see the server's log";

/// Where an error comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Origin {
    pub(super) subject: Subject,
    pub(super) author: Author,
}

/// The call about which an error says whether it was executed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Subject {
    /// The call that the code which has made the error is serving.
    #[default]
    ThisCall,
    /// A call that a client has made.
    OtherCall,
}

/// Who has written the message of an error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Author {
    /// This process. A client or its transport may name the address of a server.
    #[default]
    ThisProcess,
    /// A server, which has written it for its callers.
    Server,
    /// A value of a user's error type. That does not remember whether a stub has returned it.
    ErrorType,
}

impl RpcError {
    /// Says which call the error is about.
    #[must_use]
    pub(crate) fn about(mut self, subject: Subject) -> Self {
        self.inner.origin.0.subject = subject;
        self
    }

    /// Notes that a server has answered with this error.
    #[must_use]
    pub(crate) fn written_by_server(mut self) -> Self {
        self.inner.origin.0.author = Author::Server;
        self
    }

    /// Notes that this error was converted from a value of a user's error type.
    #[must_use]
    pub(super) fn written_by_error_type(mut self) -> Self {
        if self.subject() == Subject::ThisCall {
            self.inner.origin.0.author = Author::ErrorType;
        }
        self
    }

    /// [`RpcError::for_caller`] for the items of a stream, and for the routes and the middleware of an application.
    /// Nothing there knows all typed errors that stubs have returned, so no converted one keeps its promise.
    #[must_use]
    pub(crate) fn for_caller_outside_handler(self) -> Self {
        let is_converted = self.inner.origin.0.author == Author::ErrorType;
        if is_converted && self.executed() == Executed::No { self.maybe_executed() } else { self.for_caller() }
    }

    pub(super) fn subject(&self) -> Subject {
        self.inner.origin.0.subject
    }

    /// The error for the caller of a handler or a layer that has returned this one. The error of another call loses its
    /// promise, and a message that this process has written about that call goes to the log instead.
    #[must_use]
    pub(crate) fn for_caller(self) -> Self {
        if self.inner.origin.0 == (Origin { subject: Subject::OtherCall, author: Author::ThisProcess }) {
            log_failed_call(&self);
        }
        self.for_caller_unlogged()
    }

    /// [`RpcError::for_caller`] for a copy of an error that is logged elsewhere.
    #[must_use]
    pub(super) fn for_caller_unlogged(mut self) -> Self {
        let Origin { subject, author } = self.inner.origin.0;
        if subject == Subject::ThisCall {
            return self;
        }
        if author == Author::ThisProcess {
            HIDDEN_MESSAGE.clone_into(&mut self.inner.message);
        }
        // A panic, a misfit of the arguments, a stored reply or a proxy's answer belongs to the other call too.
        self.inner.foreign = Uncompared::default();
        self.with_cause(Cause::Other).with_executed(Some(Executed::Unknown)).about(Subject::ThisCall)
    }

    /// Drops the typed error of another call's method, which a caller would decode as that of its own method.
    #[must_use]
    pub(crate) fn without_typed_error_of_other_call(mut self) -> Self {
        if self.subject() == Subject::OtherCall {
            self.inner.details.retain(|detail| detail.get(TYPED_ERROR).is_none());
            self.inner.exact = None;
        }
        self
    }
}

#[cold]
fn log_failed_call(error: &RpcError) {
    static THROTTLE: LogThrottle = LogThrottle::new(LOG_INTERVAL);
    if let Some(suppressed) = THROTTLE.permit() {
        tracing::warn!(suppressed, "a call to another service has failed: {}", brief(error));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused() -> RpcError {
        RpcError::unavailable("cannot connect to http://mail.internal").not_executed()
    }

    #[test]
    fn only_the_error_of_this_call_keeps_its_promise() {
        let of_other_call = || refused().about(Subject::OtherCall);
        for (error, executed, message) in [
            (refused(), Executed::No, refused().message()),
            (of_other_call(), Executed::Unknown, HIDDEN_MESSAGE),
            (of_other_call().written_by_server(), Executed::Unknown, refused().message()),
            (of_other_call().with_executed(None), Executed::Unknown, HIDDEN_MESSAGE),
            (of_other_call().maybe_executed(), Executed::Unknown, HIDDEN_MESSAGE),
            // The handler has made the promise its own.
            (of_other_call().not_executed(), Executed::No, refused().message()),
        ] {
            let sent = error.clone().for_caller();
            assert_eq!((sent.code(), sent.executed(), sent.message()), (error.code(), executed, message));
            assert_eq!(sent.subject(), Subject::ThisCall);
        }
    }

    #[test]
    fn the_mark_changes_neither_json_nor_equality() {
        let marked = refused().about(Subject::OtherCall).written_by_server();
        assert_eq!(marked, refused());
        assert_eq!(serde_json::to_value(&marked).ok(), serde_json::to_value(refused()).ok());
    }

    #[test]
    fn the_stored_reply_of_another_call_is_not_one_of_this_call() {
        let replayed = refused().replayed_if(true);
        assert!(replayed.clone().for_caller().is_replayed());
        assert!(!replayed.about(Subject::OtherCall).for_caller().is_replayed());
        let sent = serde_json::to_value(refused().settled_if(true)).expect("it is JSON");
        let settled: RpcError = serde_json::from_value(sent).expect("it is an error");
        assert!(settled.is_settled() && !settled.is_replayed() && settled.details().is_empty());
        assert!(!settled.about(Subject::OtherCall).for_caller().is_settled());
    }
}
