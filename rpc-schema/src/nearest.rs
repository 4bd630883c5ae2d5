//! "Did you mean": the known name that is most similar to an unknown one.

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
    let name = compared(name)?;
    let edits_max = (name.len() / 3).max(1);
    let mut best = None;
    let mut best_edits = edits_max + 1;
    for candidate in candidates.into_iter().take(CANDIDATES_MAX) {
        let Some(letters) = compared(candidate) else { continue };
        // The distance is at least the difference of the lengths.
        if letters.len().abs_diff(name.len()) > edits_max {
            continue;
        }
        let edits = distance(&name, &letters);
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
    let letters = |name: &str| {
        let letters = compared(name)?.into_iter().filter(|letter| !matches!(letter, '_' | '-'));
        Some(letters.map(|letter| letter.to_ascii_lowercase()).collect::<Vec<_>>())
    };
    let Some(name) = letters(name) else { return false };
    let Some(known) = letters(known) else { return false };
    // Too many short names are within two edits of each other.
    let edits_max = if name.len().min(known.len()) < SHARED_LETTERS { 1 } else { 2 };
    name.get(..SHARED_LETTERS).is_some_and(|first| known.starts_with(first)) || distance(&name, &known) <= edits_max
}

/// The letters of a name, unless it is too long.
fn compared(name: &str) -> Option<Vec<char>> {
    let letters: Vec<char> = name.chars().take(COMPARED_CHARS_MAX + 1).collect();
    if letters.len() <= COMPARED_CHARS_MAX { Some(letters) } else { None }
}

/// How many letters must be inserted, removed, replaced or swapped with a neighbour (Damerau, 1964), each at most once.
fn distance(from: &[char], to: &[char]) -> usize {
    // In round `i`, `row[j]` is the distance from the first `i` letters of `from` to the first `j` letters of `to`.
    // `before` and `next` hold the same for `i - 1` and `i + 1` letters.
    let mut before: Vec<usize> = Vec::new();
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for i in 0..from.len() {
        let mut next = vec![i + 1];
        for j in 0..to.len() {
            let replaced = row[j] + usize::from(from[i] != to[j]);
            let removed = row[j + 1] + 1;
            let inserted = next[j] + 1;
            let mut least = replaced.min(removed).min(inserted);
            let have_neighbours = i > 0 && j > 0;
            let is_swapped = have_neighbours && from[i] == to[j - 1] && from[i - 1] == to[j];
            if is_swapped {
                least = least.min(before[j - 1] + 1);
            }
            next.push(least);
        }
        before = std::mem::replace(&mut row, next);
    }
    row[to.len()]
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
