//! A revision or a time, as people type it. What could mean two moments is refused.
//!
//! So a time must match one of the formats here. A parser of free text, as GNU `date` has it, would pick a meaning for
//! `05/01/2030` and `CST`, and read `1h 30m ago` as a time in the future.

#[cfg(test)]
mod tests;

use std::time::Duration;

use jiff::Timestamp;
use jiff::fmt::strtime::{self, BrokenDownTime};
use jiff::tz::{Offset, TimeZone};

use crate::archive::moment::Point;
use crate::cli::output::note;

const FORMS: &str = "write a revision such as 4711, or a time such as 09:41:54Z, '2030-05-17 11:41+02:00' or \
    '10m ago'. A date begins with its year and needs a time, and a zone is Z or an offset: other forms could be \
    misread";

/// What may stand before and after the time of day and its zone. The text is in lower case, and a space in a format
/// matches any number of spaces.
const DATES: [(&str, &str); 14] = [
    ("%Y-%m-%dt", ""),
    ("", ""),
    ("today ", ""),
    (YESTERDAY, ""),
    ("%Y-%m-%d ", ""),
    ("%Y/%m/%d ", ""),
    // `date`, in the English locales.
    ("%a %b %d ", " %Y"),
    ("%a %d %b ", " %Y"),
    ("%a %d %b %Y ", ""),
    ("%A %d %B %Y ", ""),
    // `date -R`, and HTTP.
    ("%a, %d %b %Y ", ""),
    // systemd.
    ("%a %Y-%m-%d ", ""),
    // Browsers.
    ("%a %b %d %Y ", ""),
    ("%B %d, %Y, ", ""),
];
const YESTERDAY: &str = "yesterday ";
const CLOCKS: [&str; 5] = ["%H:%M:%S%.f", "%H:%M:%S,%f", "%H:%M", "%I:%M:%S%.f %p", "%I:%M %p"];
const ZONES: [&str; 8] = [" z", " utc", " gmt", " %:::z", " %z", " utc%:::z", " gmt%z", NO_ZONE];
const NO_ZONE: &str = "";
/// The name of a backup, which has no colons.
const BACKUP_FORMAT: &str = "%Y-%m-%dt%H%M%S.%fz";

/// The names of log files fill their revisions with zeros up to this length.
const PADDED_REVISION_DIGITS: usize = 16;
/// A Unix time of this length is in milliseconds. In seconds, it would be after the year 9999.
const UNIX_MILLISECONDS_DIGITS: usize = 13;
/// A revision may be meant as a Unix time if that would be this close to the present.
const UNIX_TIME_DISTANCE_MAX: Duration = Duration::from_hours(365 * 24);

/// Parses the value of an option.
pub(in crate::cli) fn point(text: &str) -> Result<Point, String> {
    let now = Timestamp::now();
    let point = parse(text, now, local_zone().as_ref())?;
    if let Some(doubt) = doubt(text, now) {
        note(format_args!("warning: {doubt}"));
    }
    Ok(point)
}

/// The time zone of this machine. `None` if `TZ` names one that cannot be read, which must not pass for UTC.
fn local_zone() -> Option<TimeZone> {
    match TimeZone::try_system() {
        Ok(zone) => Some(zone),
        // A machine without any setting shows UTC, as most containers do.
        Err(_) if std::env::var_os("TZ").is_none() => Some(TimeZone::UTC),
        Err(_) => None,
    }
}

/// Says how a valid text is read, if people write it for something else too. Scripts may rely on that reading, so the
/// text is not refused.
fn doubt(text: &str, now: Timestamp) -> Option<String> {
    let text = text.trim();
    let is_near = |time: Timestamp| time.duration_since(now).unsigned_abs() <= UNIX_TIME_DISTANCE_MAX;
    if is_number(text) && unix_time(text).is_some_and(is_near) {
        return Some(format!("{text} is read as a revision: for a Unix time, write @{text}"));
    }
    let mut words = text.split(|character: char| !character.is_alphabetic());
    if words.any(|word| word == "M") && span_before_now(&plain(text)).is_some() {
        return Some("`M` is read as minutes: write months as days, such as '30d ago'".to_owned());
    }
    None
}

/// `local` is the time zone of this machine, if that is known.
fn parse(text: &str, now: Timestamp, local: Option<&TimeZone>) -> Result<Point, String> {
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
        let span = humantime::parse_duration(span.trim()).map_err(|_| FORMS)?;
        now.checked_sub(span).map_err(|_| FORMS)?
    } else {
        Typed::parse(&text).ok_or(FORMS)?.resolve(now, local)?
    };
    u64::try_from(time.as_millisecond()).map(Point::Date).map_err(|_| "this is before 1970".to_owned())
}

/// The text in lower case, with single spaces, and without what surrounds a moment where Traitwire prints it.
fn plain(text: &str) -> String {
    // Browsers put a narrow no-break space before `PM`.
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ").to_ascii_lowercase();
    // `jq` prints a date with its quotes.
    let mut text = text.trim_matches('"');
    // Brackets only repeat something after a revision or an offset. Elsewhere they may hold the only zone.
    if let Some((before, _)) = text.strip_suffix(')').and_then(|text| text.split_once(" ("))
        && ["revision ", "gmt+", "gmt-"].iter().any(|part| before.contains(part))
    {
        text = before;
    }
    if let Some(revision) = text.strip_prefix("revision ").filter(|revision| is_number(revision)) {
        text = revision;
    }
    if let Some(path) = text.strip_suffix(".backup") {
        text = path.rsplit('/').next().unwrap_or(path);
    }
    text.to_owned()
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
fn unix_time(text: &str) -> Option<Timestamp> {
    if is_number(text) && text.len() == UNIX_MILLISECONDS_DIGITS {
        return Timestamp::from_millisecond(text.parse().ok()?).ok();
    }
    Timestamp::strptime("%s%.f", text).ok()
}

/// A time that matches a format. It may lack its date or its zone.
struct Typed {
    fields: BrokenDownTime,
    /// The parts of the format, from `DATES` and `ZONES`.
    date: &'static str,
    zone: &'static str,
}

impl Typed {
    fn parse(text: &str) -> Option<Self> {
        // The formats would read `9:4` as 09:04, but it may be 09:40 without its last digit.
        if text.split(':').skip(1).any(|part| !part.get(..2).is_some_and(is_number)) {
            return None;
        }
        if let Ok(fields) = strtime::parse(BACKUP_FORMAT, text) {
            return Some(Self { fields, date: BACKUP_FORMAT, zone: "z" });
        }
        // A space in a format also matches none, so they would read `05-112:41` as the 11th at 2:41.
        let up_to_hour = text.split(':').next().unwrap_or_default();
        if !is_number(up_to_hour.rsplit([' ', 't']).next().unwrap_or_default()) {
            return None;
        }
        for (date, year) in DATES {
            for clock in CLOCKS {
                for zone in ZONES {
                    if let Ok(fields) = strtime::parse([date, clock, zone, year].concat(), text) {
                        return Some(Self { fields, date, zone });
                    }
                }
            }
        }
        None
    }

    fn resolve(&self, now: Timestamp, local: Option<&TimeZone>) -> Result<Timestamp, String> {
        let invalid = |error: jiff::Error| format!("there is no such time: {error}");
        let offset = self.fields.offset().unwrap_or(Offset::UTC);
        let today = offset.to_datetime(now).date();
        let date = match self.fields.year() {
            // In `05/01/30`, any part could be the year.
            Some(..100) => return Err(FORMS.to_owned()),
            // This also fails if the day of the week is not that of the date.
            Some(_) => self.fields.to_date().map_err(invalid)?,
            None if self.date == YESTERDAY => today.yesterday().map_err(invalid)?,
            None => today,
        };
        let clock = self.fields.to_time().map_err(invalid)?;
        let time = offset.to_timestamp(date.to_datetime(clock)).map_err(invalid)?;
        // Traitwire prints UTC, and the clock on the wall may show another zone.
        if self.zone == NO_ZONE && local.is_none_or(|zone| zone.to_offset(time) != Offset::UTC) {
            return Err("this could be UTC or local time: add Z for UTC, or an offset such as +02:00".to_owned());
        }
        if self.date.is_empty() && time > now {
            return Err("today, this time is yet to come: add the date, or `yesterday` before it".to_owned());
        }
        Ok(time)
    }
}
