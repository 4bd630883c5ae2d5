//! What a node's records may hold against the next binary on its directory.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::release::Release;
use super::standing::Standing;

/// Whether the next binary must repeat what this one has replied and stored since the last confirmed check. Results
/// that may be wrong must not keep the right binary out: those that others can outvote, and those in doubt.
pub(in crate::rsm) fn binds_next_binary(
    release: &Release,
    binary: u64,
    standing: Standing,
    are_replies_disputed: bool,
) -> bool {
    !release.ranks_above(binary) && !standing.is_in_doubt() && !are_replies_disputed
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::standing::Onset;
    use super::*;

    #[test]
    fn only_results_that_nobody_doubts_or_can_outvote_bind() {
        let named = Release::Named(Arc::new([1].into()));
        for (release, binary, standing, are_replies_disputed, expected) in [
            (&named, 1, Standing::Unchecked, false, true),
            (&Release::Unnamed, 2, Standing::Agrees, false, true),
            (&named, 2, Standing::Agrees, false, false),
            (&named, 1, Standing::Disputed(Onset::BeforeBinary), false, false),
            (&named, 1, Standing::Agrees, true, false),
        ] {
            let binds = binds_next_binary(release, binary, standing, are_replies_disputed);
            assert_eq!(binds, expected, "{release:?}, {binary}, {standing:?}");
        }
    }
}
