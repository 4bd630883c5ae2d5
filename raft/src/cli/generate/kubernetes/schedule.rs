//! Checks the schedule of backups, and turns it into one that a `CronJob` accepts.

use std::ops::RangeInclusive;

use traitwire::log::Excerpt;

const EXPECTED: &str = "write minute, hour, day, month and weekday, such as '0 3 * * *', or a name such as @hourly";
const NAMES: [&str; 7] = ["@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually"];
/// In a crontab, Sunday is both 0 and 7. Kubernetes knows only 0.
const LATE_SUNDAY: u8 = 7;

struct Field {
    name: &'static str,
    numbers: RangeInclusive<u8>,
    /// The words for the numbers, in their order.
    words: &'static str,
}

const WEEKDAY: Field = Field { name: "weekday", numbers: 0..=LATE_SUNDAY, words: "sun mon tue wed thu fri sat" };
const FIELDS: [Field; 5] = [
    Field { name: "minute", numbers: 0..=59, words: "" },
    Field { name: "hour", numbers: 0..=23, words: "" },
    Field { name: "day", numbers: 1..=31, words: "" },
    Field { name: "month", numbers: 1..=12, words: "jan feb mar apr may jun jul aug sep oct nov dec" },
    WEEKDAY,
];

/// The result has no character with a meaning within YAML's double quotes.
pub(super) fn schedule(text: &str) -> Result<String, String> {
    let parts: Vec<_> = text.split_whitespace().collect();
    match parts[..] {
        [name] if NAMES.contains(&name) => Ok(name.to_owned()),
        ["@every", interval] if is_interval(interval) => Ok(parts.join(" ")),
        [zone, ..] if zone.contains("TZ=") => Err("leave out the time zone, and write the time in UTC".to_owned()),
        [minute, hour, day, month, weekday] => {
            for (field, part) in FIELDS.iter().zip(&parts) {
                field.check(part)?;
            }
            let weekdays: Vec<_> = weekday.split(',').map(without_late_sunday).collect();
            Ok(format!("{minute} {hour} {day} {month} {}", weekdays.join(",")))
        }
        [_, _, ..] => Err(format!("this has {} fields: {EXPECTED}", parts.len())),
        _ => Err(EXPECTED.to_owned()),
    }
}

fn is_interval(text: &str) -> bool {
    text.starts_with(|letter: char| letter.is_ascii_digit())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric())
}

impl Field {
    /// Checks a list of values and ranges, each with an optional step, such as `1,10-20/2`.
    fn check(&self, list: &str) -> Result<(), String> {
        for item in list.split(',') {
            let (range, step) = item.split_once('/').unwrap_or((item, "1"));
            if !step.parse().is_ok_and(|step: u8| step > 0) {
                return Err(format!("the step in `{}` is not a number from 1 to {}", Excerpt(item), u8::MAX));
            }
            if !matches!(range, "*" | "?") && !range.splitn(2, '-').all(|value| self.number(value).is_some()) {
                let Self { name, numbers, .. } = self;
                return Err(format!(
                    "the {name} `{}` is not from {} to {}",
                    Excerpt(item),
                    numbers.start(),
                    numbers.end()
                ));
            }
        }
        Ok(())
    }

    fn number(&self, value: &str) -> Option<u8> {
        if let Ok(number) = value.parse() {
            return Some(number).filter(|number| self.numbers.contains(number));
        }
        let mut words = self.numbers.clone().zip(self.words.split_whitespace());
        words.find(|(_, word)| word.eq_ignore_ascii_case(value)).map(|(number, _)| number)
    }
}

/// Spells out the weekdays of a valid item that ends with Sunday: `5-7` and `fri-sun` become `5,6,0`.
fn without_late_sunday(item: &str) -> String {
    let (range, step) = item.split_once('/').unwrap_or((item, "1"));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let first = match (WEEKDAY.number(first), WEEKDAY.number(last)) {
        (Some(first), Some(LATE_SUNDAY)) | (Some(first @ 1..), Some(0)) => first,
        _ => return item.to_owned(),
    };
    let days = (first..=LATE_SUNDAY).step_by(step.parse().unwrap_or(1));
    days.map(|day| (day % LATE_SUNDAY).to_string()).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_is_one_that_kubernetes_accepts() {
        for valid in ["0 3 * * *", "*/15 0-6,22 ? Jan-mar SUN", "59 23 31 12 6", "7 7 7 7 */2", "@daily", "@every 6h"] {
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
            ("@every 1\"", "such as @hourly"),
        ] {
            let error = schedule(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
