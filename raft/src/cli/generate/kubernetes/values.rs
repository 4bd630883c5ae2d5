//! Checks the values of options. None admits a character that has a meaning within YAML's double quotes.

use crate::archive::record::Keep;
use crate::cli::archive::keep::keep;

/// The longest label of a DNS name.
const LABEL_BYTES_MAX: usize = 63;
/// The name of a `CronJob` has at most 52 bytes, and ours ends with `-backup`.
const NAME_BYTES_MAX: usize = 45;
/// With less memory, a node is killed before it serves.
const MEGABYTES_MIN: f64 = 64.0;
pub(super) const NODES_MAX: u64 = 9;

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

pub(super) fn nodes(text: &str) -> Result<u64, String> {
    let nodes = text.parse().ok().filter(|nodes| (1..=NODES_MAX).contains(nodes));
    nodes.ok_or_else(|| format!("write a whole number from 1 to {NODES_MAX}"))
}

pub(super) fn machines(text: &str) -> Result<u64, &'static str> {
    text.parse().ok().filter(|machines| *machines > 0).ok_or("write a whole number of at least 1")
}

pub(super) fn backups(text: &str) -> Result<u16, String> {
    let backups = text.parse().ok().filter(|backups| *backups > 0);
    backups.ok_or_else(|| format!("write a whole number from 1 to {}", u16::MAX))
}

/// Checks a positive size, and spells its unit as Kubernetes does: `20 GB` becomes `20G`, and `20GiB` becomes `20Gi`.
pub(super) fn size(text: &str) -> Result<String, &'static str> {
    const EXPECTED: &str = "write a size in M, G, T, Mi, Gi or Ti, such as 512Mi or 1.5Gi";
    let unit = text.trim_start_matches(|character: char| character.is_ascii_digit() || character == '.');
    let number = &text[..text.len() - unit.len()];
    if !number.parse().is_ok_and(|number: f64| number > 0.0) {
        return Err(EXPECTED);
    }
    let unit = unit.trim_start();
    if unit == "m" {
        return Err("for Kubernetes, `m` is a thousandth of a byte: write M or Mi");
    }
    let unit = unit.strip_suffix(['B', 'b']).unwrap_or(unit);
    let unit = ["M", "G", "T", "Mi", "Gi", "Ti"].into_iter().find(|known| known.eq_ignore_ascii_case(unit));
    Ok(format!("{number}{}", unit.ok_or(EXPECTED)?))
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

/// A time that `backup --keep` takes.
pub(super) fn kept_time(text: &str) -> Result<String, String> {
    let is_plain = text.chars().all(|character| character.is_ascii_alphanumeric());
    match keep(text).map(|typed| typed.keep) {
        Ok(Keep::Time(_)) if is_plain => Ok(text.to_owned()),
        Ok(_) | Err(_) => Err("write a time such as 7d or 36h".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_gets_the_unit_of_kubernetes() {
        for (text, expected) in
            [("1.5Gi", "1.5Gi"), ("20GB", "20G"), ("20 GiB", "20Gi"), ("512mb", "512M"), ("2ti", "2Ti"), ("1g", "1G")]
        {
            assert_eq!(size(text).as_deref(), Ok(expected));
        }
        for invalid in ["512m", "20", "20B", "1,5Gi", "0Gi", "-1Gi", "Gi", "1.2.3G", "20GBB"] {
            assert!(size(invalid).is_err(), "{invalid}");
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
