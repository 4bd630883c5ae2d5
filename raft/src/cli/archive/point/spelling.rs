//! Rewrites the ways in which programs print a moment to the few that the parser knows.

use time::{Month, Weekday};

use super::{is_number, parse_date};

/// A day or a month may be named by this many of its first letters.
const SHORT_NAME_LETTERS: usize = 3;

/// The text in lower case, with single spaces, and without what surrounds a moment where it is printed.
pub(super) fn plain(text: &str) -> String {
    // Browsers put a narrow no-break space before `PM`, and `date` two spaces before a day of one digit.
    let words: Vec<_> = text.split_whitespace().collect();
    let text = words.join(" ").to_ascii_lowercase().replace("a.m.", "am").replace("p.m.", "pm");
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
    with_colons(text).unwrap_or_else(|| text.to_owned())
}

/// Puts back the colons that the name of a backup leaves out, as in `2030-05-17t094154.250z`.
fn with_colons(text: &str) -> Option<String> {
    let (date, time) = text.split_once('t')?;
    let (clock, rest) = time.split_at_checked("094154".len())?;
    let is_name = parse_date(date).is_some() && is_number(clock) && !rest.starts_with(char::is_numeric);
    is_name.then(|| format!("{date}t{}:{}:{}{rest}", &clock[..2], &clock[2..4], &clock[4..]))
}

/// Turns `wed may 1 09:41:54 utc 2030` into `2030-5-1 09:41:54 utc`. A text without such names stays as it is.
pub(super) fn with_numeric_date(text: &str) -> Result<String, String> {
    let mut words: Vec<_> = text.split(' ').map(|word| word.trim_end_matches(',')).collect();
    let weekday = take(&mut words, weekday_named);
    // The order of the day and the year differs between locales, but their lengths tell them apart.
    let date = match take(&mut words, month_named) {
        Some(month) => {
            let incomplete = "write the day and the year with the month, as in 2030-05-17";
            let year = take(&mut words, |word| (is_number(word) && word.len() == 4).then_some(word));
            let day = take(&mut words, |word| (is_number(word) && word.len() <= 2).then_some(word));
            format!("{}-{}-{}", year.ok_or(incomplete)?, u8::from(month), day.ok_or(incomplete)?)
        }
        None if weekday.is_some() => {
            let date = take(&mut words, |word| parse_date(word).map(|_| word));
            date.ok_or("a day of the week could be in any week: add the date, such as 2030-05-17")?.to_owned()
        }
        None => return Ok(text.to_owned()),
    };
    // One of the two was mistyped then, and it may be the date.
    if let Some(date) = parse_date(&date)
        && weekday.is_some_and(|weekday| weekday != date.weekday())
    {
        return Err(format!("{date} is a {}: correct the date or the day of the week", date.weekday()));
    }
    Ok(format!("{date} {}", words.join(" ")))
}

/// Removes the first word that `read` understands, and returns what it means.
fn take<'a, T>(words: &mut Vec<&'a str>, read: impl Fn(&'a str) -> Option<T>) -> Option<T> {
    let place = words.iter().position(|word| read(word).is_some())?;
    read(words.remove(place))
}

fn weekday_named(word: &str) -> Option<Weekday> {
    (0..7).map(|days| Weekday::Monday.nth_next(days)).find(|weekday| is_name_of(word, &weekday.to_string()))
}

fn month_named(word: &str) -> Option<Month> {
    (0..12).map(|months| Month::January.nth_next(months)).find(|month| is_name_of(word, &month.to_string()))
}

fn is_name_of(word: &str, name: &str) -> bool {
    word.len() >= SHORT_NAME_LETTERS && name.to_ascii_lowercase().starts_with(word)
}
