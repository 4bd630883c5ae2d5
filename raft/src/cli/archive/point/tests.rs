//! Tables of moments as people and programs write them.

use super::*;
use crate::archive::backup_file;
use crate::archive::moment::Moment;

/// 2030-05-17 22:30 UTC.
fn now() -> Timestamp {
    Timestamp::from_second(1_905_287_400).unwrap()
}

fn read(text: &str, is_utc: bool) -> Result<String, String> {
    let local = if is_utc { TimeZone::UTC } else { TimeZone::fixed(jiff::tz::offset(2)) };
    parse(text, now(), Some(&local)).map(|point| point.to_string())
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
        ("9:41 pm -00:30", "2030-05-17T22:11:00.000Z"),
        ("today 23:00Z", "2030-05-17T23:00:00.000Z"),
        ("00:10+02:00", "2030-05-17T22:10:00.000Z"),
        ("yesterday 23:00Z", "2030-05-16T23:00:00.000Z"),
        ("2030-05-01T09:41:54.25Z", "2030-05-01T09:41:54.250Z"),
        ("2030-05-01t09:41:54.123456789z", "2030-05-01T09:41:54.123Z"),
        ("2030-5-1 09:41 -0530", "2030-05-01T15:11:00.000Z"),
        ("2030-05-01 09:41 UTC+02", "2030-05-01T07:41:00.000Z"),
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
        ("Wed  1 May 09:41:54 +0330 2030", "2030-05-01T06:11:54.000Z"),
        ("2030-05-01T09:41:54,250000000+02:00", "2030-05-01T07:41:54.250Z"),
        ("Wed 01 May 2030 09:41:54 AM GMT", "2030-05-01T09:41:54.000Z"),
        ("Wed, 01 May 2030 09:41:54 -0500", "2030-05-01T14:41:54.000Z"),
        ("Wed 2030-05-01 09:41:54 UTC", "2030-05-01T09:41:54.000Z"),
        ("April 30, 2030, 9:41\u{202f}PM UTC", "2030-04-30T21:41:00.000Z"),
        ("2030/05/01 09:41:54Z", "2030-05-01T09:41:54.000Z"),
        ("Wednesday 01 May 2030 09:41:54 PM UTC", "2030-05-01T21:41:54.000Z"),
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
        ("2:51 PM UTC", "2030-05-17T14:51:00.000Z", None),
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

#[test]
fn what_could_mean_two_moments_or_none_is_refused() {
    for (text, reason) in [
        ("09:40", "UTC or local time"),
        ("0941", "a revision or a time"),
        ("23:00Z", "yet to come"),
        ("2030-05-01", FORMS),
        ("yesterday", FORMS),
        ("05/01/2030 09:41Z", FORMS),
        ("01-05-2030 09:41Z", FORMS),
        ("09:41 CST", FORMS),
        ("Wed May  1 09:41:54 CST 2030", FORMS),
        ("Thu May  1 09:41:54 UTC 2030", "weekday"),
        ("Wed 09:41Z", FORMS),
        ("May 01 09:41:54Z", FORMS),
        ("1 May 2030", FORMS),
        ("2:51 pm", "UTC or local time"),
        ("2030/05/01 09:41", "UTC or local time"),
        ("2030-05-01T094154", FORMS),
        ("10/11/12 09:41Z", FORMS),
        ("10-11-12 09:41Z", FORMS),
        ("2030-05-112:41Z", FORMS),
        ("09:41 (CET)", FORMS),
        ("-10", FORMS),
        ("now+5m", FORMS),
        ("@-1", "before 1970"),
        ("@99999999999999", FORMS),
        ("2030-02-30 09:41Z", "no such time"),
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

#[test]
fn a_zone_that_cannot_be_read_does_not_pass_for_utc() {
    assert!(parse("09:40", now(), None).unwrap_err().contains("UTC or local time"));
    assert!(parse("09:40Z", now(), None).is_ok());
}
