//! Tables of moments as people and programs write them.

use super::*;
use crate::archive::backup_file;
use crate::archive::moment::Moment;

/// 2030-05-17 22:30 UTC.
fn now() -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp(1_905_287_400).unwrap()
}

fn read(text: &str, is_utc: bool) -> Result<String, String> {
    parse(text, now(), |_| is_utc).map(|point| point.to_string())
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

#[test]
fn times_are_read_as_other_tools_write_them() {
    for (text, expected) in [
        ("Wed May  1 09:41:54 UTC 2030", "2030-05-01T09:41:54.000Z"),
        ("Wed May  1 09:41:54 PM UTC 2030", "2030-05-01T21:41:54.000Z"),
        ("Wed  1 May 09:41:54 +03 2030", "2030-05-01T06:41:54.000Z"),
        ("Wed 01 May 2030 09:41:54 AM GMT", "2030-05-01T09:41:54.000Z"),
        ("Wed, 01 May 2030 09:41:54 -0500", "2030-05-01T14:41:54.000Z"),
        ("Wed 2030-05-01 09:41:54 UTC", "2030-05-01T09:41:54.000Z"),
        ("April 30, 2030, 9:41\u{202f}PM UTC", "2030-04-30T21:41:00.000Z"),
        ("2030/05/01 09:41:54Z", "2030-05-01T09:41:54.000Z"),
        ("2:51 p.m. UTC", "2030-05-17T14:51:00.000Z"),
        ("now", "2030-05-17T22:30:00.000Z"),
        ("-10m", "2030-05-17T22:20:00.000Z"),
        ("now-5m", "2030-05-17T22:25:00.000Z"),
        ("now - 1h 30m", "2030-05-17T21:00:00.000Z"),
        ("@1905287400", "2030-05-17T22:30:00.000Z"),
        ("@1905287400.25", "2030-05-17T22:30:00.250Z"),
        ("@1905287400.123456789", "2030-05-17T22:30:00.123Z"),
        ("@1905287400250", "2030-05-17T22:30:00.250Z"),
    ] {
        assert_eq!(read(text, false).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn what_traitwire_prints_is_read_back() {
    let date_ms = 1_905_287_399_250;
    let date = "2030-05-17T22:29:59.250Z";
    let backup = backup_file::name(std::time::UNIX_EPOCH + std::time::Duration::from_millis(date_ms));
    let moment = Moment { revision: 4711, date_ms: Some(date_ms) };
    for (source, text, expected) in [
        ("`log` and `state`", Point::Date(date_ms).to_string().as_str(), date),
        ("the same through `jq`", "\"2030-05-17T22:29:59.250Z\"", date),
        ("a line of a node's log", "2030-05-17T22:29:59.250731Z", date),
        ("a backup", &backup, date),
        ("its path", &format!("/var/lib/archive/{backup}"), date),
        ("its name without the ending", "2030-05-17T222959.250Z", date),
        ("a part of the name of a log file", "0000000000004711", "revision 4711"),
        ("a message", &Point::Revision(4711).to_string(), "revision 4711"),
        ("`backup verify`", &moment.to_string(), "revision 4711"),
        ("`status`", "1day 2h ago", "2030-05-16T20:30:00.000Z"),
        ("`status`", "0s ago", "2030-05-17T22:30:00.000Z"),
        ("the console", "2030-05-17 22:29:59.250Z", date),
        ("the console", "2030-05-17 22:29:59Z", "2030-05-17T22:29:59.000Z"),
        ("the console", "5 minutes ago", "2030-05-17T22:25:00.000Z"),
        ("its tooltips", "Fri May 17 2030 18:29:59 GMT-0400 (Eastern Daylight Time)", "2030-05-17T22:29:59.000Z"),
    ] {
        assert_eq!(read(text, false).as_deref(), Ok(expected), "{source}: {text}");
    }
}

#[test]
fn what_may_mean_something_else_keeps_its_reading_and_gets_a_warning() {
    for (text, reading, warning) in [
        ("1M ago", "2030-05-17T22:29:00.000Z", Some("read as minutes")),
        ("now-1M", "2030-05-17T22:29:00.000Z", Some("read as minutes")),
        ("1905287400", "revision 1905287400", Some("write @1905287400")),
        ("1905287400250", "revision 1905287400250", Some("write @1905287400250")),
        ("1m ago", "2030-05-17T22:29:00.000Z", None),
        ("1 MIN AGO", "2030-05-17T22:29:00.000Z", None),
        ("2:51 P.M. UTC", "2030-05-17T14:51:00.000Z", None),
        ("1000000000", "revision 1000000000", None),
        ("190528740025000", "revision 190528740025000", None),
    ] {
        assert_eq!(read(text, false).as_deref(), Ok(reading), "{text}");
        match (doubt(text, now()), warning) {
            (Some(doubt), Some(warning)) => assert!(doubt.contains(warning), "{text}: {doubt}"),
            (doubt, warning) => assert_eq!(doubt.as_deref(), warning, "{text}"),
        }
    }
}

/// Texts that are made of the parts of times, and of what breaks a careless parser.
#[test]
fn no_text_panics() {
    let parts = "0 1 9 12 59 99 255 2030 9999 99999999999999999999 - + : . , _ / t z utc gmt am pm ago today \
        yesterday now @ ( ) wed may p.m. revision .backup 145146 m h d years é 𝟗 \u{a0} \0";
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
        ("Wed May  1 09:41:54 CST 2030", "can mean several"),
        ("Thu May  1 09:41:54 UTC 2030", "is a Wednesday"),
        ("Wed 09:41Z", "add the date"),
        ("May 01 09:41:54Z", "the day and the year"),
        ("1 May 2030", "the beginning or the end"),
        ("2:51 p.m.", "UTC or local time"),
        ("2030/05/01 09:41", "UTC or local time"),
        ("2030-05-01T094154", "UTC or local time"),
        ("09:41 (CET)", FORMS),
        ("-10", FORMS),
        ("now+5m", FORMS),
        ("@-1", FORMS),
        ("@99999999999999", FORMS),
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
