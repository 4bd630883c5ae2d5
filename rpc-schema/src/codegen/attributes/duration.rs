//! The durations in options, such as `"20ms"` or `"1m 30s"`.

use humantime::DurationError;

/// The milliseconds of `text`, or what is wrong with it, to be read after the name of the option.
pub(super) fn milliseconds(text: &str) -> Result<u64, String> {
    let unrepresentable = || format!("is too long, or too precise: {text}");
    // To `humantime`, `2M` would be two months.
    let duration = match humantime::parse_duration(&text.to_ascii_lowercase()) {
        Ok(duration) => duration,
        Err(DurationError::NumberOverflow) => return Err(unrepresentable()),
        Err(_) => return Err(FORM.to_owned()),
    };
    if duration.is_zero() {
        return Err("cannot be zero".to_owned());
    }
    if !duration.subsec_nanos().is_multiple_of(1_000_000) {
        return Err(format!("must be a whole number of milliseconds, not {text}"));
    }
    u64::try_from(duration.as_millis()).map_err(|_| unrepresentable())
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
const FORM: &str = "must be a number and a unit, such as \"20ms\", \"2s\" or \"1m\"";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_and_a_unit_are_milliseconds() {
        for (text, expected) in [
            ("1ms", 1),
            ("20ms", 20),
            ("2s", 2_000),
            ("1m", 60_000),
            ("010s", 10_000),
            ("90m", 5_400_000),
            ("1.5s", 1_500),
            ("1m 30s", 90_000),
            ("2M", 120_000),
        ] {
            assert_eq!(milliseconds(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn a_lifetime_is_whole_seconds_within_bounds() {
        for (text, expected) in [("1s", 1), ("2h", 7_200), ("7d", 604_800), ("3650d", 315_360_000)] {
            assert_eq!(lifetime_seconds(text), Ok(expected), "{text}");
        }
        for text in ["0s", "999ms", "1500ms", "3651d", "1"] {
            assert!(lifetime_seconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn anything_else_is_rejected() {
        for text in ["", "2", "s", "ms", "-1s", "2x", "1m30", "\u{0662}s"] {
            assert_eq!(milliseconds(text), Err(FORM.to_owned()), "{text}");
        }
        for text in ["0ms", "0s", "00m"] {
            assert!(milliseconds(text).is_err_and(|error| error.contains("zero")), "{text}");
        }
        for text in ["1.5ms", "1us"] {
            assert!(milliseconds(text).is_err_and(|error| error.contains("milliseconds")), "{text}");
        }
        for text in ["18446744073709551616ms", "18446744073709551615s"] {
            assert!(milliseconds(text).is_err_and(|error| error.contains("too long")), "{text}");
        }
    }
}
