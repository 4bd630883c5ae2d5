//! Durations as text: a whole number and `ms`, `s`, `m`, `h` or `d`.

/// The milliseconds of `text`, or what is wrong with it, to be read after the name of the option.
pub(super) fn milliseconds(text: &str) -> Result<u64, String> {
    let digits = text.len() - text.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    let (number, unit) = text.split_at(digits);
    let factor = match unit {
        "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => DAY_MS,
        _ => return Err(FORM.to_owned()),
    };
    if number.is_empty() {
        return Err(FORM.to_owned());
    }
    match number.parse::<u64>().ok().and_then(|number| number.checked_mul(factor)) {
        Some(0) => Err("cannot be zero".to_owned()),
        Some(milliseconds) => Ok(milliseconds),
        None => Err(format!("is too long: {text}")),
    }
}

/// The seconds of `text` as the lifetime of idempotency keys, or what is wrong with it.
pub(super) fn lifetime_seconds(text: &str) -> Result<u64, String> {
    if let Ok(lifetime_ms) = milliseconds(text)
        && lifetime_ms.is_multiple_of(1_000)
        && lifetime_ms <= LIFETIME_DAYS_MAX * DAY_MS
    {
        return Ok(lifetime_ms / 1_000);
    }
    Err(format!("must be a whole number of `s`, `m`, `h` or `d` from \"1s\" to \"{LIFETIME_DAYS_MAX}d\", not {text:?}"))
}

const DAY_MS: u64 = 86_400_000;
/// Keeps the time at which a key expires far from overflow.
const LIFETIME_DAYS_MAX: u64 = 3_650;
const FORM: &str = "must be a whole number and a unit, such as \"20ms\", \"2s\" or \"1m\"";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_and_a_unit_are_milliseconds() {
        for (text, expected) in
            [("1ms", 1), ("20ms", 20), ("2s", 2_000), ("1m", 60_000), ("010s", 10_000), ("90m", 5_400_000)]
        {
            assert_eq!(milliseconds(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn a_lifetime_is_whole_seconds_within_bounds() {
        for (text, expected) in [("1s", 1), ("2h", 7_200), ("7d", 604_800), ("3650d", 315_360_000)] {
            assert_eq!(lifetime_seconds(text), Ok(expected), "{text}");
        }
        for text in ["0s", "999ms", "1500ms", "3651d", "1w"] {
            assert!(lifetime_seconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn anything_else_is_rejected() {
        for text in ["", "2", "s", "ms", "2 s", "1.5s", "-1s", "2w", "2S", "2sec", " 2s", "2s ", "\u{0662}s"] {
            assert_eq!(milliseconds(text), Err(FORM.to_owned()), "{text}");
        }
        for text in ["0ms", "0s", "00m"] {
            assert!(milliseconds(text).is_err_and(|error| error.contains("zero")), "{text}");
        }
        for text in ["18446744073709551616ms", "18446744073709551615s"] {
            assert!(milliseconds(text).is_err_and(|error| error.contains("too long")), "{text}");
        }
    }
}
