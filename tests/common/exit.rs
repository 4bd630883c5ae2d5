//! The exit codes of our binaries, as `docs/reference/commands.md` documents them.
//!
//! The values are written out here, and not imported: users' scripts depend on them, so a change in the product must
//! fail a test. Some codes have two names, because their meaning depends on the command.

/// The command has done its work, or a node has shut down in order after a signal.
pub(crate) const SUCCESS: i32 = 0;

/// The command has failed, or a node cannot start or go on.
pub(crate) const FAILED: i32 = 1;

/// `schema` has found a change that breaks compatibility.
pub(crate) const INCOMPATIBLE: i32 = 1;

/// The usage is wrong, or an input is invalid or cannot be read.
pub(crate) const USAGE: i32 = 2;

/// `kv` or `state` has not found the key, the row or the timer.
pub(crate) const NOT_FOUND: i32 = 3;

/// The cluster has refused a command of `member`, and nothing has changed.
pub(crate) const REFUSED: i32 = 3;

/// The key has another version or revision, or a condition of a transaction is not met.
pub(crate) const CONFLICT: i32 = 4;

/// The change may or may not have been applied.
pub(crate) const MAYBE: i32 = 5;

/// `lock` has lost the distributed lock while its command ran, or cannot confirm that it has kept it.
pub(crate) const LOCK_LOST: i32 = 75;

/// `lock` itself has failed, for example because the lock did not become free in time.
pub(crate) const LOCK_FAILED: i32 = 125;

/// `lock` cannot execute its command.
pub(crate) const COMMAND_NOT_EXECUTABLE: i32 = 126;

/// `lock` cannot find its command.
pub(crate) const COMMAND_NOT_FOUND: i32 = 127;

/// SIGHUP has stopped the command.
pub(crate) const AFTER_SIGHUP: i32 = 129;

/// SIGINT, which Ctrl-C sends, has stopped the command.
pub(crate) const AFTER_SIGINT: i32 = 130;

/// SIGQUIT has stopped the command.
pub(crate) const AFTER_SIGQUIT: i32 = 131;

/// Nobody reads standard output any more. A shell reports the same code after SIGPIPE.
pub(crate) const CLOSED_PIPE: i32 = 141;

/// SIGTERM has stopped the command.
pub(crate) const AFTER_SIGTERM: i32 = 143;
