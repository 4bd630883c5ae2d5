//! Names that the examples of the release e682fa9 use, and that have successors. Each type is exported beside its
//! successor. `docs/reference/rust-renames.md` lists what has no alias.

use crate::services::raft::{Membership, NodeId};

/// The former name of [`RaftConfig`](crate::core::RaftConfig).
#[deprecated(note = "use `RaftConfig`")]
pub type Options = crate::core::RaftConfig;

/// The former name of [`ClientRefusal`](crate::core::ClientRefusal).
#[deprecated(note = "use `ClientRefusal`")]
pub type Refusal = crate::core::ClientRefusal;

/// The former name of [`RaftRole`](crate::core::RaftRole).
#[deprecated(note = "use `RaftRole`")]
pub type Role = crate::core::RaftRole;

/// The former name of [`WalConfig`](crate::storage::wal::WalConfig).
#[deprecated(note = "use `WalConfig`")]
pub type WalOptions = crate::storage::wal::WalConfig;

impl Membership {
    /// The former name of [`Membership::from_voters`].
    #[deprecated(note = "use `Membership::from_voters`")]
    pub fn of(voters: impl IntoIterator<Item = NodeId>) -> Self {
        Self::from_voters(voters)
    }
}

impl crate::RaftHandle {
    /// The former name of [`join`](Self::join).
    ///
    /// # Errors
    /// As [`join`](Self::join).
    #[deprecated(note = "use `RaftHandle::join`")]
    pub async fn ended(&self) -> Result<(), crate::FatalError> {
        self.join().await
    }
}
