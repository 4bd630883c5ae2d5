//! The grammars of times, sizes and lists, which all options share.

use std::ffi::OsStr;
use std::time::Duration;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;

use crate::log::Excerpt;

/// Parses a time above zero, such as `1h`, `1m30s` or `0.5s`. Without a unit it is in seconds.
pub fn seconds(text: &str) -> Result<Duration, String> {
    let time = seconds_or_zero(text)?;
    if time.is_zero() { Err("the time must be greater than 0".to_owned()) } else { Ok(time) }
}

/// Parses a time that may be zero. A number of seconds that is too large to represent counts as unlimited.
pub fn seconds_or_zero(text: &str) -> Result<Duration, String> {
    let invalid = || {
        let text = Excerpt(text);
        format!("`{text}` is not a valid time: write seconds, such as 5 or 0.5, or add units, as in 500ms or 1h30m")
    };
    let text = text.trim();
    // Rust would also parse `-1`, `1e3` and `inf` as numbers.
    let is_bare_number = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    if is_bare_number {
        let seconds = text.parse().map_err(|_| invalid())?;
        return Ok(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX));
    }
    // To `humantime`, `2M` would be two months.
    humantime::parse_duration(&text.to_ascii_lowercase()).map_err(|_| invalid())
}

/// Parses a size, such as `64MB` or `1GiB`. Without a unit it is in bytes.
pub fn bytes<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let size = text.trim().parse::<bytesize::ByteSize>().ok().and_then(|size| size.as_u64().try_into().ok());
    size.ok_or_else(|| {
        format!("`{}` is not a valid size: write bytes, or add a unit, as in 64MB or 1GiB", Excerpt(text))
    })
}

/// The items of one value, which are separated by commas.
#[derive(Clone, Debug)]
pub struct List<T>(pub Vec<T>);

/// The items of an option that may be repeated.
pub fn items<T>(lists: &[List<T>]) -> impl Iterator<Item = &T> {
    lists.iter().flat_map(|list| &list.0)
}

/// Parses a [`List`] with a parser for its items. There may be spaces around them, and a comma after the last one.
#[derive(Clone, Debug)]
pub struct ListOf<P>(pub P);

impl<P: TypedValueParser> TypedValueParser for ListOf<P> {
    type Value = List<P::Value>;

    fn parse_ref(
        &self,
        command: &clap::Command,
        option: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<Self::Value, clap::Error> {
        let text = value.to_str().ok_or_else(|| clap::Error::new(ErrorKind::InvalidUtf8).with_cmd(command))?.trim();
        // Only a comma at the end is dropped. Any other empty item goes to the parser, because it probably comes from a
        // shell variable that was not set.
        let items = text.strip_suffix(',').unwrap_or(text).split(',');
        items.map(|item| self.0.parse_ref(command, option, item.trim().as_ref())).collect::<Result<_, _>>().map(List)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_units() {
        for (text, ms) in [
            ("5", 5_000),
            ("0.5", 500),
            (".5", 500),
            ("0.5s", 500),
            ("1.5m", 90_000),
            ("7s", 7_000),
            ("20ms", 20),
            ("2m", 120_000),
            ("2M", 120_000),
            ("1m30s", 90_000),
            ("1m 30s", 90_000),
            (" 1H", 3_600_000),
            ("1.5h", 5_400_000),
        ] {
            assert_eq!(seconds(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        assert_eq!(seconds(&"9".repeat(400)), Ok(Duration::MAX));
        assert_eq!(seconds_or_zero("0h"), Ok(Duration::ZERO));
        for text in ["", "0", "0ms", "-1", "+1", "1x", "1sm", "s", "ms", "1e3", "inf", "NaN", "1.2.3", "1,5", "1m30"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_have_units() {
        for (text, size) in
            [("0", 0), ("4096", 4_096), ("64MB", 64_000_000), ("64 mb", 64_000_000), ("1.5GiB", 3 << 29)]
        {
            assert_eq!(bytes::<u64>(text), Ok(size), "{text}");
        }
        assert_eq!(bytes(&u64::MAX.to_string()), Ok(u64::MAX));
        for text in ["", "-1", "MB", "1,5MB", "1e3", "64XB"] {
            assert!(bytes::<u64>(text).is_err(), "{text}");
        }
        assert!(bytes::<u8>("1kB").is_err());
    }

    #[test]
    fn lists_may_have_spaces_and_a_last_comma() {
        let parser = ListOf(clap::value_parser!(u8));
        let parse = |text: &str| parser.parse_ref(&clap::Command::new("a"), None, text.as_ref()).ok().map(|it| it.0);
        for text in ["1,2", "1, 2", " 1 ,2, "] {
            assert_eq!(parse(text), Some(vec![1, 2]), "{text}");
        }
        for text in ["", ",", "1,,2", ",1", "1;2"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
