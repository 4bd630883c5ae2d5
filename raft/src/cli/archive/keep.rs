//! The value of `--keep`.

use crate::archive::record::Keep;
use crate::cli::arguments::seconds;

/// A retention as it was typed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::cli) struct TypedKeep {
    pub(in crate::cli) keep: Keep,
    /// Whether its only unit is `m`, which means minutes, and which people write for months.
    pub(in crate::cli) has_bare_m: bool,
}

pub(in crate::cli) fn keep(text: &str) -> Result<TypedKeep, String> {
    // In `7M` and `7m`, months and minutes differ only by their case.
    if text.ends_with('M') {
        return Err("write months as days, such as 90d, and minutes as 30min".to_owned());
    }
    let keep = if text.ends_with(char::is_alphabetic) {
        Keep::Time(seconds(text)?)
    } else {
        Keep::Count(text.parse().map_err(|_| "write a number of backups such as 7, or a time such as 7d")?)
    };
    let has_bare_m = text.strip_suffix('m').is_some_and(|number| !number.contains(char::is_alphabetic));
    Ok(TypedKeep { keep, has_bare_m })
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroUsize;
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_number_counts_backups_and_a_unit_makes_it_a_time() {
        let minutes = |count: u64| Keep::Time(Duration::from_secs(60 * count));
        for (text, expected, has_bare_m) in [
            ("7", Keep::Count(NonZeroUsize::new(7).unwrap()), false),
            ("7d", minutes(7 * 24 * 60), false),
            ("2 weeks", minutes(14 * 24 * 60), false),
            ("3m", minutes(3), true),
            ("3min", minutes(3), false),
            ("1h30m", minutes(90), false),
        ] {
            assert_eq!(keep(text), Ok(TypedKeep { keep: expected, has_bare_m }), "{text}");
        }
        for refused in ["0", "0d", "1.5", "3M", "-1", "soon", ""] {
            assert!(keep(refused).is_err(), "{refused}");
        }
    }
}
