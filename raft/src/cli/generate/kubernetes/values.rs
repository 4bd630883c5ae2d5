//! Checks the values of options. None admits a character that has a meaning within YAML's double quotes.

use std::ops::RangeInclusive;

use crate::cli::archive::series::{Keep, keep};

/// The longest label of a DNS name.
const LABEL_BYTES_MAX: usize = 63;
/// The name of a `CronJob` has at most 52 bytes, and ours ends with `-backup`.
const NAME_BYTES_MAX: usize = 45;
/// With less memory, a node is killed before it serves.
const MEGABYTES_MIN: f64 = 64.0;

const SCHEDULE_NAMES: [&str; 7] = ["@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually"];
/// The numbers and the names that each field of a schedule allows.
const CRON_FIELDS: [(RangeInclusive<u8>, &str); 5] = [
    (0..=59, ""),
    (0..=23, ""),
    (1..=31, ""),
    (1..=12, "jan feb mar apr may jun jul aug sep oct nov dec"),
    (0..=6, "sun mon tue wed thu fri sat"),
];

/// Turns the name of a binary into one that Kubernetes accepts.
pub(super) fn to_name(program: &str) -> String {
    let dashed = program.to_ascii_lowercase().replace(|character: char| !character.is_ascii_alphanumeric(), "-");
    let from_first_letter = dashed.chars().skip_while(|character| !character.is_ascii_alphabetic());
    let kept: String = from_first_letter.take(NAME_BYTES_MAX).collect();
    // `name` only checks the result. It fails if the name of the binary has no letter.
    name(kept.trim_end_matches('-')).unwrap_or_else(|_| "node".to_owned())
}

/// Whether a text is not empty, and has only letters, digits and these signs.
fn consists_of(text: &str, signs: &str) -> bool {
    !text.is_empty() && text.chars().all(|character| character.is_ascii_alphanumeric() || signs.contains(character))
}

/// Checks one label of a DNS name.
pub(super) fn label(text: &str) -> Result<String, String> {
    let has_valid_characters = consists_of(text, "-") && text.to_ascii_lowercase() == text;
    let has_outer_dash = text.starts_with('-') || text.ends_with('-');
    if !has_valid_characters || has_outer_dash || text.len() > LABEL_BYTES_MAX {
        return Err(format!("write up to {LABEL_BYTES_MAX} lowercase letters and digits, with `-` between them"));
    }
    Ok(text.to_owned())
}

/// Checks the name of the Service, with which all other names begin.
pub(super) fn name(text: &str) -> Result<String, String> {
    if label(text).is_err() || text.len() > NAME_BYTES_MAX || !text.starts_with(char::is_alphabetic) {
        return Err(format!(
            "write up to {NAME_BYTES_MAX} lowercase letters and digits, with `-` between them and a letter first"
        ));
    }
    Ok(text.to_owned())
}

/// Checks the name of a Kubernetes object: labels with dots between them.
pub(super) fn object_name(text: &str) -> Result<String, String> {
    for part in text.split('.') {
        label(part)?;
    }
    Ok(text.to_owned())
}

/// Checks the name of a file, without a directory.
pub(super) fn plain_name(text: &str) -> Result<String, &'static str> {
    if !consists_of(text, "._-:") || text.starts_with('.') {
        return Err("write a name of letters, digits, `.`, `_`, `-` and `:`, not a path");
    }
    Ok(text.to_owned())
}

pub(super) fn image(text: &str) -> Result<String, &'static str> {
    if !consists_of(text, "._-:/@[]") || text.contains("://") {
        return Err("write the name of an image, such as example.com/shop:1.0");
    }
    Ok(text.to_owned())
}

/// Checks a positive size with the unit `M`, `G`, `T`, `Mi`, `Gi` or `Ti`.
pub(super) fn size(text: &str) -> Result<String, &'static str> {
    let without_i = text.strip_suffix('i').unwrap_or(text);
    let number = without_i.strip_suffix(['M', 'G', 'T']).unwrap_or_default();
    let is_decimal = number.chars().all(|character| character.is_ascii_digit() || character == '.');
    let is_positive = number.parse().is_ok_and(|number: f64| number > 0.0);
    if !is_decimal || !is_positive {
        return Err("write a size in M, G, T, Mi, Gi or Ti, such as 512Mi or 10Gi");
    }
    Ok(text.to_owned())
}

/// Checks a size that is enough memory for a node.
pub(super) fn memory(text: &str) -> Result<String, &'static str> {
    let size = size(text)?;
    let megabytes = size.trim_end_matches('i').strip_suffix('M').and_then(|number| number.parse::<f64>().ok());
    if megabytes.is_some_and(|megabytes| megabytes < MEGABYTES_MIN) {
        return Err("a node needs at least 64Mi");
    }
    Ok(size)
}

/// Checks the schedule of a `CronJob`.
pub(super) fn schedule(text: &str) -> Result<String, &'static str> {
    let fields: Vec<_> = text.split_whitespace().collect();
    let is_valid = match fields[..] {
        [name] => SCHEDULE_NAMES.contains(&name),
        ["@every", interval] => interval.starts_with(|character: char| character.is_ascii_digit()),
        _ if fields.len() != CRON_FIELDS.len() => false,
        _ => fields.iter().zip(CRON_FIELDS).all(|(field, (numbers, names))| is_cron_field(field, &numbers, names)),
    };
    if !is_valid || !consists_of(text, " *,-/?@") {
        return Err("write minute, hour, day, month and weekday, such as '0 3 * * *', or a name such as @hourly");
    }
    Ok(text.to_owned())
}

/// Whether a field is a list of values and ranges, each with an optional step, such as `1,10-20/2`. A value is one of
/// `numbers`, or one of the words in `names`, which are the names of months or weekdays with spaces between them.
fn is_cron_field(field: &str, numbers: &RangeInclusive<u8>, names: &str) -> bool {
    let is_value = |value: &str| match value.parse() {
        Ok(number) => numbers.contains(&number),
        Err(_) => names.split_whitespace().any(|name| name.eq_ignore_ascii_case(value)),
    };
    field.split(',').all(|item| {
        let (range, step) = item.split_once('/').unwrap_or((item, "1"));
        let is_valid_step = step.parse().is_ok_and(|step: u8| step > 0);
        let is_valid_range = matches!(range, "*" | "?") || range.splitn(2, '-').all(is_value);
        is_valid_step && is_valid_range
    })
}

/// A time that `backup --keep` takes.
pub(super) fn kept_time(text: &str) -> Result<String, String> {
    let is_plain = text.chars().all(|character| character.is_ascii_alphanumeric());
    match keep(text) {
        Ok(Keep::Time(_)) if is_plain => Ok(text.to_owned()),
        Ok(_) | Err(_) => Err("write a time such as 7d or 36h".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_is_one_that_kubernetes_accepts() {
        for valid in ["0 3 * * *", "*/15 0-6,22 ? Jan-mar SUN", "59 23 31 12 6", "@daily", "@every 6h"] {
            assert_eq!(schedule(valid).as_deref(), Ok(valid));
        }
        for invalid in ["61 3 * * *", "0 24 * * *", "0 3 0 * *", "a b c d e", "*/0 * * * *", "0 3 * *", "@nightly"] {
            assert!(schedule(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn every_binary_gets_a_valid_name() {
        for (program, expected) in [("jobs", "jobs"), ("Job_Queue_", "job-queue"), ("2fa", "fa"), ("é", "node")] {
            assert_eq!(to_name(program), expected);
        }
        assert_eq!(to_name(&"a".repeat(99)).len(), NAME_BYTES_MAX);
    }
}
