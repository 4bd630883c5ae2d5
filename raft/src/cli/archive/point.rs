//! A revision or a time, as people type it. What could mean two moments is refused.

mod spelling;
#[cfg(test)]
mod tests;

use time::{Date, Duration, Month, OffsetDateTime, Time, UtcOffset};

use self::spelling::{plain, with_numeric_date};
use crate::archive::moment::Point;
use crate::cli::output::note;

const FORMS: &str = "write a revision such as 4711, or a time such as 09:41:54Z, '2030-05-17 11:41+02:00' or '10m ago'";

/// The names of log files fill their revisions with zeros up to this length.
const PADDED_REVISION_DIGITS: usize = 16;
/// A Unix time of this length is in milliseconds. In seconds, it would be after the year 9999.
const UNIX_MILLISECONDS_DIGITS: usize = 13;
/// A revision may be meant as a Unix time if that would be this close to the present.
const UNIX_TIME_DISTANCE_MAX: Duration = Duration::days(365);

/// Parses the value of an option.
pub(in crate::cli) fn point(text: &str) -> Result<Point, String> {
    let is_utc_at = |time| UtcOffset::local_offset_at(time).is_ok_and(UtcOffset::is_utc);
    let now = OffsetDateTime::now_utc();
    let point = parse(text, now, is_utc_at)?;
    if let Some(doubt) = doubt(text, now) {
        note(format_args!("warning: {doubt}"));
    }
    Ok(point)
}

/// Says how a valid text is read, if people write it for something else too. Scripts may rely on that reading, so the
/// text is not refused.
fn doubt(text: &str, now: OffsetDateTime) -> Option<String> {
    let text = text.trim();
    if unix_time(text).is_some_and(|time| (time - now).abs() <= UNIX_TIME_DISTANCE_MAX) && is_number(text) {
        return Some(format!("{text} is read as a revision: for a Unix time, write @{text}"));
    }
    let mut words = text.split(|character: char| !character.is_alphabetic());
    if words.any(|word| word == "M") && span_before_now(&plain(text)).is_some() {
        return Some("`M` is read as minutes: write months as days, such as '30d ago'".to_owned());
    }
    None
}

/// `is_utc_at` says whether the clocks of this machine show UTC at a time.
fn parse(text: &str, now: OffsetDateTime, is_utc_at: impl Fn(OffsetDateTime) -> bool) -> Result<Point, String> {
    let text = plain(text);
    if is_number(&text) {
        if text.len() > 1 && text.starts_with('0') && text.len() != PADDED_REVISION_DIGITS {
            return Err("this could be a revision or a time: leave out the zero, or write a colon".to_owned());
        }
        return text.parse().map(Point::Revision).map_err(|_| FORMS.to_owned());
    }
    let time = if text == "now" {
        now
    } else if let Some(number) = text.strip_prefix('@') {
        unix_time(number).ok_or(FORMS)?
    } else if let Some(span) = span_before_now(&text) {
        before(now, span.trim()).ok_or(FORMS)?
    } else {
        parse_time(&with_numeric_date(&text)?, now, is_utc_at)?
    };
    let date_ms = u64::try_from(time.unix_timestamp_nanos() / 1_000_000);
    date_ms.map(Point::Date).map_err(|_| "this is before 1970".to_owned())
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The `10m` of `10m ago`, `-10m` and `now-10m`.
fn span_before_now(text: &str) -> Option<&str> {
    let after_now = text.strip_prefix("now").unwrap_or(text).trim_start();
    text.strip_suffix("ago").or(after_now.strip_prefix('-'))
}

/// Reads the seconds since 1970, which may have a fraction, or the milliseconds.
fn unix_time(text: &str) -> Option<OffsetDateTime> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, "0"));
    if !is_number(seconds) || !is_number(fraction) {
        return None;
    }
    let date_ms: u64 = if is_number(text) && text.len() == UNIX_MILLISECONDS_DIGITS {
        text.parse().ok()?
    } else {
        format!("{seconds}{fraction:0<3.3}").parse().ok()?
    };
    OffsetDateTime::from_unix_timestamp_nanos(i128::from(date_ms) * 1_000_000).ok()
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
    // Traitwire prints UTC, and the clock on the wall may show another zone.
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
    } else if matches!(text.get(4..5), Some("-" | "/")) && is_number(&text[..4]) {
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
    let mut parts = text.splitn(3, ['-', '/']);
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
