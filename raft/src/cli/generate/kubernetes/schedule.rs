//! Checks the schedule of backups, and turns it into one that a `CronJob` accepts.

use std::ops::RangeInclusive;
use std::time::Duration;

use traitwire::log::Excerpt;

const EXPECTED: &str = "write minute, hour, day, month and weekday, such as '0 3 * * *', or a name such as @hourly";
const NAMES: [&str; 7] = ["@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually"];
/// In a crontab, Sunday is both 0 and 7. Kubernetes knows only 0.
const LATE_SUNDAY: u8 = 7;
/// The days of each month in a leap year.
const MONTH_DAYS: [u8; 12] = [31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
/// Kubernetes reads an interval as a duration of Go, which has no days, and at most 2^63 nanoseconds.
const INTERVAL_UNITS: [&str; 3] = ["h", "m", "s"];
const INTERVALS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_nanos(u64::MAX / 2);

struct Field {
    name: &'static str,
    numbers: RangeInclusive<u8>,
    /// The words for the numbers, in their order.
    words: &'static str,
}

const MINUTE: Field = Field { name: "minute", numbers: 0..=59, words: "" };
const HOUR: Field = Field { name: "hour", numbers: 0..=23, words: "" };
const DAY: Field = Field { name: "day", numbers: 1..=31, words: "" };
const MONTH: Field = Field { name: "month", numbers: 1..=12, words: "jan feb mar apr may jun jul aug sep oct nov dec" };
const WEEKDAY: Field = Field { name: "weekday", numbers: 0..=LATE_SUNDAY, words: "sun mon tue wed thu fri sat" };

/// The result has no character with a meaning within YAML's double quotes.
pub(super) fn schedule(text: &str) -> Result<String, String> {
    let parts: Vec<_> = text.split_whitespace().collect();
    match parts[..] {
        [name] if NAMES.contains(&name) => Ok(name.to_owned()),
        ["@every", interval] if is_interval(interval) => Ok(parts.join(" ")),
        ["@every", ..] => Err("write the interval in hours, minutes or seconds, such as '@every 24h'".to_owned()),
        [zone, ..] if zone.contains("TZ=") => Err("leave out the time zone, and write the time in UTC".to_owned()),
        [minute, hour, day, month, weekday] => {
            MINUTE.values(minute)?;
            HOUR.values(hour)?;
            let days = DAY.values(day)?;
            let months = MONTH.values(month)?;
            let weekday = weekday.split(',').map(without_late_sunday).collect::<Vec<_>>().join(",");
            WEEKDAY.values(&weekday)?;
            // A schedule that names both days and weekdays fires on either, so its days need not exist.
            let is_any_weekday = weekday.split(',').any(|item| matches!(item, "*" | "?" | "*/1" | "?/1"));
            let has_day = |month: &u8| days.iter().any(|day| *day <= MONTH_DAYS[usize::from(month - 1)]);
            if is_any_weekday && !months.iter().any(has_day) {
                return Err(format!("it never fires: the month `{}` has no day `{}`", Excerpt(month), Excerpt(day)));
            }
            Ok(format!("{minute} {hour} {day} {month} {weekday}"))
        }
        [_, _, ..] => Err(format!("this has {} fields: {EXPECTED}", parts.len())),
        _ => Err(EXPECTED.to_owned()),
    }
}

fn is_interval(text: &str) -> bool {
    let mut units = text.split(|letter: char| letter.is_ascii_digit()).filter(|unit| !unit.is_empty());
    units.all(|unit| INTERVAL_UNITS.contains(&unit))
        && humantime::parse_duration(text).is_ok_and(|interval| INTERVALS.contains(&interval))
}

impl Field {
    /// The numbers in a list of values and ranges, each with an optional step, such as `1,10-20/2`.
    fn values(&self, list: &str) -> Result<Vec<u8>, String> {
        let name = self.name;
        let lowest = *self.numbers.start();
        let highest = *self.numbers.end();
        let mut values = Vec::new();
        for item in list.split(',') {
            let shown = Excerpt(item);
            let (range, step) = item.split_once('/').unwrap_or((item, "1"));
            let Ok(step @ 1..) = step.parse::<u8>() else {
                return Err(format!("the step in `{shown}` is not a number from 1 to {}", u8::MAX));
            };
            let outside = || format!("the {name} `{shown}` is not from {lowest} to {highest}");
            let number = |value| self.number(value).ok_or_else(outside);
            let numbers = match range.split_once('-') {
                Some((first, last)) => number(first)?..=number(last)?,
                None if matches!(range, "*" | "?") => lowest..=highest,
                // With a step, a value is where a range begins.
                None if range != item => number(range)?..=highest,
                None => number(range)?..=number(range)?,
            };
            if numbers.is_empty() {
                return Err(format!("the {name} `{shown}` runs backwards: write two ranges, as in 22-23,0-2"));
            }
            values.extend(numbers.step_by(step.into()));
        }
        Ok(values)
    }

    fn number(&self, value: &str) -> Option<u8> {
        if let Ok(number) = value.parse() {
            return Some(number).filter(|number| self.numbers.contains(number));
        }
        let mut words = self.numbers.clone().zip(self.words.split_whitespace());
        words.find(|(_, word)| word.eq_ignore_ascii_case(value)).map(|(number, _)| number)
    }
}

/// Spells out the weekdays of an item that ends with Sunday: `5-7` and `fri-sun` become `5,6,0`. Any other item
/// stays as it is, and so does an invalid one.
fn without_late_sunday(item: &str) -> String {
    let (range, step) = item.split_once('/').unwrap_or((item, "1"));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let first = match (WEEKDAY.number(first), WEEKDAY.number(last)) {
        (Some(first), Some(LATE_SUNDAY)) | (Some(first @ 1..), Some(0)) => first,
        _ => return item.to_owned(),
    };
    let Ok(step @ 1..) = step.parse::<u8>() else { return item.to_owned() };
    let days = (first..=LATE_SUNDAY).step_by(step.into());
    days.map(|day| (day % LATE_SUNDAY).to_string()).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_is_one_that_kubernetes_accepts() {
        for valid in [
            "0 3 * * *",
            "*/15 0-6,22 ? Jan-mar SUN",
            "59 23 31 12 6",
            "7 7 7 7 */2",
            "@daily",
            "@every 6h",
            "@every 1h30m",
            "0 3 29 2 *",
            "0 3 31 2,3 *",
            "0 3 31 2/1 *",
            "0 3 31 2 mon",
        ] {
            assert_eq!(schedule(valid).as_deref(), Ok(valid));
        }
        for (text, expected) in [
            ("0 3 * * 7", "0 3 * * 0"),
            ("0\t3  * * 2,5-7", "0 3 * * 2,5,6,0"),
            ("0 3 * * Fri-Sun", "0 3 * * 5,6,0"),
            ("0 3 * * 1-7/2", "0 3 * * 1,3,5,0"),
            ("0 3 * * 2-7/2", "0 3 * * 2,4,6"),
        ] {
            assert_eq!(schedule(text).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn an_error_names_the_field() {
        for (text, expected) in [
            ("61 3 * * *", "the minute `61` is not from 0 to 59"),
            ("0 24 * * *", "the hour `24`"),
            ("0 3 0 * *", "the day `0`"),
            ("0 3 * * 8", "the weekday `8`"),
            ("0 3 * \" *", "the month"),
            ("*/0 * * * *", "the step in `*/0`"),
            ("0 0 3 * * *", "6 fields"),
            ("CRON_TZ=Europe/Rome 0 3 * * *", "UTC"),
            ("@nightly", "such as @hourly"),
            ("@every 1\"", "such as '@every 24h'"),
            ("@every 1d", "such as '@every 24h'"),
            ("@every 30", "such as '@every 24h'"),
            ("@every 1h30", "such as '@every 24h'"),
            ("@every 0s", "such as '@every 24h'"),
            ("@every 9999999h", "such as '@every 24h'"),
            ("0 22-2 * * *", "the hour `22-2` runs backwards"),
            ("0 3 * * sat-mon", "the weekday `sat-mon` runs backwards"),
            ("0 3 * nov-feb *", "the month `nov-feb` runs backwards"),
            ("0 3 * * 5-7/0", "the step in `5-7/0`"),
            ("0 3 31 2 *", "it never fires"),
            ("0 3 31 apr,jun ?", "it never fires"),
            ("0 3 30-31 2/12 *", "it never fires"),
        ] {
            let error = schedule(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
