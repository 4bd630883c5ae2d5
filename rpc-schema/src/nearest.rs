//! "Did you mean": the known name that is most similar to an unknown one. An *edit* inserts, removes or replaces a
//! letter, or swaps two neighbours.

use strsim::osa_distance;

/// The longest names that are compared, in characters. Both may come from outside, and the time for a comparison is
/// proportional to the product of their lengths.
const COMPARED_CHARS_MAX: usize = 64;

/// The most candidates that are compared with one name.
const CANDIDATES_MAX: usize = 1_024;

/// The candidate most similar to `name`, if at most a third of the letters differ. Names of more than 64 characters are
/// similar to none.
///
/// ```
/// assert_eq!(traitwire_schema::nearest("gte", ["put", "get"]), Some("get"));
/// assert_eq!(traitwire_schema::nearest("delete", ["put", "get"]), None);
/// ```
pub fn nearest<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let length = compared_length(name)?;
    let edits_max = (length / 3).max(1);
    let mut best = None;
    let mut best_edits = edits_max + 1;
    for candidate in candidates.into_iter().take(CANDIDATES_MAX) {
        let Some(candidate_length) = compared_length(candidate) else { continue };
        // The distance is at least the difference of the lengths.
        if candidate_length.abs_diff(length) > edits_max {
            continue;
        }
        let edits = osa_distance(name, candidate);
        if edits < best_edits {
            best = Some(candidate);
            best_edits = edits;
        }
    }
    best
}

/// Like [`nearest`] for the wire name of a method, whose prefix may have been forgotten.
///
/// ```
/// let methods = ["counter.value", "counter.add"].into_iter();
/// assert_eq!(traitwire_schema::nearest_method("add", methods), Some("counter.add"));
/// ```
pub fn nearest_method<'a>(name: &str, candidates: impl Iterator<Item = &'a str> + Clone) -> Option<&'a str> {
    let has_prefix = |candidate: &&str| candidate.strip_suffix(name).is_some_and(|prefix| prefix.ends_with('.'));
    nearest(name, candidates.clone()).or_else(|| candidates.take(CANDIDATES_MAX).find(has_prefix))
}

/// Whether `name` is probably a misspelling of `known`: they are the same but for case, underscores and hyphens, begin
/// with the same four letters, or are within two edits. A name of under four letters may differ by only one edit.
pub fn resembles(name: &str, known: &str) -> bool {
    const SHARED_LETTERS: usize = 4;
    if compared_length(name).is_none() || compared_length(known).is_none() {
        return false;
    }
    let name = name.replace(['_', '-'], "").to_ascii_lowercase();
    let known = known.replace(['_', '-'], "").to_ascii_lowercase();
    let shared_letters = name.chars().zip(known.chars()).take_while(|(left, right)| left == right).count();
    // Too many short names are within two edits of each other.
    let edits_max = if name.chars().count().min(known.chars().count()) < SHARED_LETTERS { 1 } else { 2 };
    shared_letters >= SHARED_LETTERS || osa_distance(&name, &known) <= edits_max
}

/// The number of characters in a name, unless it is too long.
fn compared_length(name: &str) -> Option<usize> {
    let length = name.chars().take(COMPARED_CHARS_MAX + 1).count();
    if length <= COMPARED_CHARS_MAX { Some(length) } else { None }
}

#[cfg(test)]
mod tests {
    #[test]
    fn misspellings_resemble_their_names_and_other_words_do_not() {
        for (name, known) in
            [("fense", "fence"), ("Fence", "fence"), ("keysOnly", "keys_only"), ("lease_id", "lease"), ("ned", "end")]
        {
            assert!(super::resembles(name, known), "{name}");
        }
        for (name, known) in [("id", "end"), ("trace", "fence"), ("ttl", "lease"), ("note", "after"), ("", "key")] {
            assert!(!super::resembles(name, known), "{name}");
        }
    }

    use super::nearest;

    #[test]
    fn misspelt_names_are_found_and_other_names_are_not() {
        assert_eq!(nearest("gett", ["put", "get"]), Some("get"));
        assert_eq!(nearest("raft.apend_entries", ["raft.append_entries", "raft.vote"]), Some("raft.append_entries"));
        assert_eq!(nearest("gte", ["put", "get"]), Some("get"));
        assert_eq!(nearest("vresion", ["key", "value", "version"]), Some("version"));
        assert_eq!(nearest("", ["put", "a"]), Some("a"));
        assert_eq!(nearest("delete", ["put", "get"]), None);
    }

    #[test]
    fn long_names_are_not_compared() {
        let name = "n".repeat(64);
        let long = "n".repeat(65);
        assert_eq!(nearest(&name, [name.as_str()]), Some(name.as_str()));
        assert_eq!(nearest(&long, [long.as_str(), name.as_str()]), None, "the name is too long");
        assert_eq!(nearest(&name, [long.as_str()]), None, "the candidate is too long");
        // Compared in full, each of these takes minutes.
        let huge = "é".repeat(4 << 20);
        assert_eq!(nearest(&huge, [huge.as_str(), "get"]), None);
        assert_eq!(nearest("get", std::iter::repeat_n(huge.as_str(), 10)), None);
        let many = (0..1_000_000).map(|_| name.as_str());
        assert_eq!(nearest(&"o".repeat(60), many), None);
    }
}
