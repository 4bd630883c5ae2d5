//! Bugs in the way of a command, from its client to its reply. Tests switch them on one at a time, to see whether they
//! would find them. They cannot be reached without the feature `bugs`.

/// A bug in the layer that runs state machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RsmBug {
    /// Entry ids come from a small range, so two pending commands can have the same id.
    IdsCollide,
    /// A node that stops leading tells waiting callers that their commands are in no log.
    DeposedMeansNever,
    /// A read is answered from the state of any node that thinks it leads.
    ReadWithoutAsking,
    /// A read is answered before what it must see is applied.
    ReadTooEarly,
    /// A command that comes again with its request id is run again.
    TicketRunsTwice,
    /// A snapshot does not hold the sessions.
    SnapshotWithoutSessions,
    /// A node forwards a call a second time although the first copy may have been executed.
    PassOnAgain,
    /// A client uses a new request id for each copy of a command.
    TicketPerTry,
    /// A client uses the request id of one command for the next one too.
    TicketUsedAgain,
    /// A leader accepts a command that a voter does not know yet, and that voter ignores it.
    UnknownCommandIgnored,
}

impl RsmBug {
    /// Those that the key-value store can have. [`Self::OF_SERVICES`] has the others.
    pub const ALL: [Self; 8] = [
        Self::IdsCollide,
        Self::DeposedMeansNever,
        Self::ReadWithoutAsking,
        Self::ReadTooEarly,
        Self::TicketRunsTwice,
        Self::SnapshotWithoutSessions,
        Self::PassOnAgain,
        Self::TicketPerTry,
    ];

    /// Those that the key-value store cannot have: no two of its commands that succeed are equal, and all its versions
    /// know the same ones.
    pub const OF_SERVICES: [Self; 2] = [Self::TicketUsedAgain, Self::UnknownCommandIgnored];
}

/// Writes `seed`, which switches a bug of the given type on for this thread, and the method `is_seeded`.
/// Both depend on the feature `bugs` of the crate that uses this.
#[doc(hidden)]
#[macro_export]
macro_rules! seeded_bugs {
    ($bug:ty) => {
        #[cfg(feature = "bugs")]
        ::std::thread_local! {
            static SEEDED: ::std::cell::Cell<Option<$bug>> = const { ::std::cell::Cell::new(None) };
        }

        /// Switches a bug on for this thread, or all of them off.
        #[cfg(feature = "bugs")]
        pub fn seed(bug: Option<$bug>) {
            SEEDED.set(bug);
        }

        impl $bug {
            /// Whether a test has switched this bug on for this thread.
            #[cfg(feature = "bugs")]
            #[doc(hidden)]
            pub fn is_seeded(self) -> bool {
                SEEDED.get() == Some(self)
            }

            /// Without the feature `bugs`, no bug can be seeded, and the compiler drops the code for it.
            #[cfg(not(feature = "bugs"))]
            #[doc(hidden)]
            pub const fn is_seeded(self) -> bool {
                false
            }
        }
    };
}

seeded_bugs!(RsmBug);
