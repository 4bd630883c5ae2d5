//! Keys of types that are encoded as other keys are. Each has a kind of its own, so that no binary takes a stored date
//! for a number.

use std::time::Duration;

use super::Key;

/// Implements [`Key`] for a type that sorts as `$stored` does. `from` returns `None` for an invalid value.
macro_rules! stored_as {
    ($type:ty, $kind:literal, $stored:ty, to: $to:expr, from: $from:expr) => {
        impl Key for $type {
            fn write_key(&self, bytes: &mut Vec<u8>) {
                let to: fn(&Self) -> $stored = $to;
                to(self).write_key(bytes);
            }

            fn read_key(bytes: &mut &[u8]) -> Option<Self> {
                let from: fn($stored) -> Option<Self> = $from;
                from(Key::read_key(bytes)?)
            }

            fn key_kind() -> String {
                $kind.to_owned()
            }
        }
    };
}

stored_as!(char, "char", u32, to: |letter| u32::from(*letter), from: char::from_u32);

stored_as!(
    Duration, "duration", (u64, u32),
    to: |duration| (duration.as_secs(), duration.subsec_nanos()),
    from: |(seconds, nanos)| Duration::from_secs(seconds).checked_add(Duration::from_nanos(nanos.into()))
);

/// `None` is the integer 0. `Some` is 1, followed by its content.
impl<K: Key> Key for Option<K> {
    fn write_key(&self, bytes: &mut Vec<u8>) {
        self.is_some().write_key(bytes);
        if let Some(key) = self {
            key.write_key(bytes);
        }
    }

    fn read_key(bytes: &mut &[u8]) -> Option<Self> {
        let is_some = bool::read_key(bytes)?;
        Some(if is_some { Some(K::read_key(bytes)?) } else { None })
    }

    fn key_kind() -> String {
        format!("optional {}", K::key_kind())
    }
}

#[cfg(feature = "uuid")]
impl Key for uuid::Uuid {
    fn write_key(&self, bytes: &mut Vec<u8>) {
        crate::rows::key_encoding::write_uuid(self.as_bytes(), bytes);
    }

    fn read_key(bytes: &mut &[u8]) -> Option<Self> {
        super::read_uuid(bytes).map(Self::from_bytes)
    }

    fn key_kind() -> String {
        "uuid".to_owned()
    }
}

#[cfg(feature = "chrono")]
mod dates {
    use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, NaiveTime, Timelike, Utc};

    use super::Key;

    stored_as!(NaiveDate, "date", i32, to: Datelike::num_days_from_ce, from: NaiveDate::from_num_days_from_ce_opt);

    // In a leap second, the nanoseconds exceed a billion. Only `with_nanosecond` accepts that at any second.
    stored_as!(
        NaiveTime, "time", (u32, u32),
        to: |time| (time.num_seconds_from_midnight(), time.nanosecond()),
        from: |(seconds, nanos)| NaiveTime::from_num_seconds_from_midnight_opt(seconds, 0)?.with_nanosecond(nanos)
    );

    stored_as!(
        NaiveDateTime, "date and time", (NaiveDate, NaiveTime),
        to: |moment| (moment.date(), moment.time()),
        from: |(date, time)| Some(date.and_time(time))
    );

    stored_as!(
        DateTime<Utc>, "date and time", NaiveDateTime,
        to: DateTime::naive_utc,
        from: |moment| Some(moment.and_utc())
    );
}
