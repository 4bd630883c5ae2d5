//! A revision or a time, as people type it. What could mean two moments is refused.

use time::{Date, Duration, Month, OffsetDateTime, Time, UtcOffset};

use crate::archive::moment::Point;

const FORMS: &str = "write a revision such as 4711, or a time such as 09:41:54Z, '2030-05-17 11:41+02:00' or '10m ago'";

/// Parses the value of an option.
pub(in crate::cli) fn point(text: &str) -> Result<Point, String> {
    let is_utc_at = |time| UtcOffset::local_offset_at(time).is_ok_and(UtcOffset::is_utc);
    parse(text, OffsetDateTime::now_utc(), is_utc_at)
}

/// `is_utc_at` says whether the clocks of this machine show UTC at a time.
fn parse(text: &str, now: OffsetDateTime, is_utc_at: impl Fn(OffsetDateTime) -> bool) -> Result<Point, String> {
    let text = text.trim().to_ascii_lowercase();
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        if text.len() > 1 && text.starts_with('0') {
            return Err("this could be a revision or a time: leave out the zero, or write a colon".to_owned());
        }
        return text.parse().map(Point::Revision).map_err(|_| FORMS.to_owned());
    }
    let time = match text.strip_suffix("ago") {
        Some(span) => before(now, span.trim()).ok_or(FORMS)?,
        None => parse_time(&text, now, is_utc_at)?,
    };
    let date_ms = u64::try_from(time.unix_timestamp_nanos() / 1_000_000);
    date_ms.map(Point::Date).map_err(|_| "this is before 1970".to_owned())
}

fn before(now: OffsetDateTime, span: &str) -> Option<OffsetDateTime> {
    now.checked_sub(humantime::parse_duration(span).ok()?.try_into().ok()?)
}

fn parse_time(
    text: &str,
    now: OffsetDateTime,
    is_utc_at: impl Fn(OffsetDateTime) -> bool,
) -> Result<OffsetDateTime, String> {
    let (day, rest) = split_day(text)?;
    let (clock, offset) = split_zone(rest)?;
    let time = parse_clock(clock).ok_or(FORMS)?;
    let today = now.to_offset(offset.unwrap_or(UtcOffset::UTC)).date();
    let date = match day {
        Day::On(date) => date,
        Day::Unnamed | Day::Today => today,
        Day::Yesterday => today - Duration::DAY,
    };
    let typed = date.with_time(time).assume_offset(offset.unwrap_or(UtcOffset::UTC));
    // The log and the console show UTC, and the clock on the wall does not.
    if offset.is_none() && !is_utc_at(typed) {
        return Err("this could be UTC or local time: add Z for UTC, or an offset such as +02:00".to_owned());
    }
    if day == Day::Unnamed && typed > now {
        return Err("today, this time is yet to come: add the date, or `yesterday` before it".to_owned());
    }
    Ok(typed)
}

#[derive(Clone, Copy, PartialEq)]
enum Day {
    Unnamed,
    Today,
    Yesterday,
    On(Date),
}

/// Takes the day from the beginning of a text in lower case.
fn split_day(text: &str) -> Result<(Day, &str), String> {
    let first_word = text.split(' ').next().unwrap_or_default();
    let (day, rest) = if let Some(rest) = text.strip_prefix("today") {
        (Day::Today, rest)
    } else if let Some(rest) = text.strip_prefix("yesterday") {
        (Day::Yesterday, rest)
    } else if text.get(4..5) == Some("-") && !text[..4].contains(':') {
        let (date, rest) = text.split_once(['t', ' ', '_']).unwrap_or((text, ""));
        (Day::On(parse_date(date).ok_or("there is no such day")?), rest)
    } else if !first_word.contains(':') && first_word.contains(['/', '.', '-']) {
        return Err("the order of this date could be misread: write year, month and day, as in 2030-05-17".to_owned());
    } else {
        (Day::Unnamed, text)
    };
    if day != Day::Unnamed && rest.trim().is_empty() {
        return Err("this could be the beginning or the end of the day: add a time, such as 00:00Z".to_owned());
    }
    Ok((day, rest.trim()))
}

fn parse_date(text: &str) -> Option<Date> {
    let mut parts = text.splitn(3, '-');
    let year = parts.next()?.parse().ok()?;
    let month = Month::try_from(parts.next()?.parse::<u8>().ok()?).ok()?;
    Date::from_calendar_date(year, month, parts.next()?.parse().ok()?).ok()
}

/// Takes the zone from the end of a time.
fn split_zone(text: &str) -> Result<(&str, Option<UtcOffset>), String> {
    fn without_utc(text: &str) -> Option<&str> {
        ["z", "utc", "gmt"].iter().find_map(|name| text.trim_end().strip_suffix(name))
    }
    if let Some(sign_at) = text.find(['+', '-']) {
        let (clock, offset) = text.split_at(sign_at);
        return Ok((without_utc(clock).unwrap_or(clock), Some(parse_offset(offset).ok_or(FORMS)?)));
    }
    let last_word = text.rsplit(' ').next().unwrap_or_default();
    let is_name = last_word.starts_with(char::is_alphabetic) && !["z", "utc", "gmt", "am", "pm"].contains(&last_word);
    if is_name && text.contains(':') {
        return Err("the name of a zone can mean several: write Z for UTC, or an offset such as +02:00".to_owned());
    }
    Ok(without_utc(text).map_or((text, None), |clock| (clock, Some(UtcOffset::UTC))))
}

/// Reads `+02:00`, `-0530` or `+2`.
fn parse_offset(text: &str) -> Option<UtcOffset> {
    let (sign, digits) = text.split_at(1);
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "0"),
    };
    let sign = if sign == "-" { -1 } else { 1 };
    let hours = i8::try_from(hours.parse::<u8>().ok()?).ok()?;
    let minutes = i8::try_from(minutes.parse::<u8>().ok()?).ok()?;
    UtcOffset::from_hms(sign * hours, sign * minutes, 0).ok()
}

/// Reads `9:41`, `09:41:54.250` or `9:41 pm`.
fn parse_clock(text: &str) -> Option<Time> {
    let text = text.trim();
    let digits = text.strip_suffix("am").or(text.strip_suffix("pm")).unwrap_or(text).trim_end();
    let mut parts = digits.splitn(3, ':');
    let mut hour: u8 = parts.next()?.parse().ok()?;
    let minute = parts.next().filter(|minute| minute.len() == 2)?.parse().ok()?;
    let seconds = parts.next().unwrap_or("0");
    let (second, fraction) = seconds.split_once(['.', ',']).unwrap_or((seconds, "0"));
    if digits.len() < text.len() {
        if !(1..=12).contains(&hour) {
            return None;
        }
        hour = hour % 12 + if text.ends_with("pm") { 12 } else { 0 };
    }
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let milli = format!("{fraction:0<3}")[..3].parse().ok()?;
    Time::from_hms_milli(hour, minute, second.parse().ok()?, milli).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses at 2030-05-17 22:30 UTC.
    fn read(text: &str, is_utc: bool) -> Result<String, String> {
        let now = OffsetDateTime::from_unix_timestamp(1_905_287_400).unwrap();
        parse(text, now, |_| is_utc).map(|point| point.to_string())
    }

    #[test]
    fn times_are_read_as_people_type_them() {
        for (text, expected) in [
            ("4711", "revision 4711"),
            ("0", "revision 0"),
            ("09:41:54Z", "2030-05-17T09:41:54.000Z"),
            (" 9:41 utc ", "2030-05-17T09:41:00.000Z"),
            ("9:41pm Z", "2030-05-17T21:41:00.000Z"),
            ("12:05 am GMT", "2030-05-17T00:05:00.000Z"),
            ("00:10+02:00", "2030-05-17T22:10:00.000Z"),
            ("yesterday 23:00Z", "2030-05-16T23:00:00.000Z"),
            ("2030-05-01T09:41:54.25Z", "2030-05-01T09:41:54.250Z"),
            ("2030-05-01t09:41:54.123456789z", "2030-05-01T09:41:54.123Z"),
            ("2030-5-1 09:41 -0530", "2030-05-01T15:11:00.000Z"),
            ("2030-05-01 09:41 UTC+2", "2030-05-01T07:41:00.000Z"),
            ("1h 30m ago", "2030-05-17T21:00:00.000Z"),
            ("10 minutes ago", "2030-05-17T22:20:00.000Z"),
        ] {
            assert_eq!(read(text, false).as_deref(), Ok(expected), "{text}");
        }
        assert_eq!(read("09:40", true).as_deref(), Ok("2030-05-17T09:40:00.000Z"));
    }

    /// Texts that are made of the parts of times, and of what breaks a careless parser.
    #[test]
    fn no_text_panics() {
        let parts = "0 1 9 12 59 99 255 2030 9999 99999999999999999999 - + : . , _ / t z utc gmt am pm ago today \
            yesterday m h d years é 𝟗 \u{a0} \0";
        let parts: Vec<_> = parts.split(' ').chain([" "]).collect();
        let mut random = fastrand::Rng::with_seed(1);
        let mut accepted = 0;
        for _ in 0..crate::test_volume::volume(20_000, 1_000_000) {
            let start = ["", "2030-05-01 ", "9999-12-31T23:59", "09:41"][random.usize(..4)];
            let rest: String = (0..random.usize(..8)).map(|_| parts[random.usize(..parts.len())]).collect();
            accepted += usize::from(read(&format!("{start}{rest}"), random.bool()).is_ok());
        }
        assert!(accepted > 100, "{accepted}");
    }

    #[test]
    fn what_could_mean_two_moments_or_none_is_refused() {
        for (text, reason) in [
            ("09:40", "UTC or local time"),
            ("0941", "a revision or a time"),
            ("23:00Z", "yet to come"),
            ("2030-05-01", "the beginning or the end"),
            ("yesterday", "the beginning or the end"),
            ("05/01/2030 09:41Z", "could be misread"),
            ("01-05-2030 09:41Z", "could be misread"),
            ("09:41 CST", "can mean several"),
            ("2030-02-30 09:41Z", "no such day"),
            ("1969-12-31 09:41Z", "before 1970"),
            ("25:00Z", FORMS),
            ("13:00 pm Z", FORMS),
            ("9:4Z", FORMS),
            ("09:41+é", FORMS),
            ("99999999999999999999", FORMS),
            ("99999 years ago", FORMS),
            ("", FORMS),
        ] {
            let error = read(text, false).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
