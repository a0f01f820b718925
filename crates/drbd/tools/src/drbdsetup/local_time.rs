//! The timestamp format of `events2 --timestamps`.

use jiff::ZonedDateTime;

/// The local time with microseconds, UTC offset and a trailing space: `2026-11-22T08:00:43.031885+00:00 `.
pub fn stamp() -> String {
    format_stamp(&ZonedDateTime::now())
}

fn format_stamp(time: &ZonedDateTime) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%S%.6f%:z ").to_string()
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use jiff::tz::{Offset, TimeZone};

    use super::format_stamp;

    #[test]
    fn stamps_have_microseconds_and_the_utc_offset() {
        for (nanoseconds, offset_s, expected) in [
            (31_885_999, 0, "2026-11-22T08:16:25.031885+00:00 "),
            (0, -12_600, "2026-11-22T04:46:25.000000-03:30 "),
        ] {
            let zone = TimeZone::fixed(Offset::from_seconds(offset_s).unwrap());
            let time = Timestamp::new(1_795_335_385, nanoseconds).unwrap();
            assert_eq!(format_stamp(&time.to_zoned_datetime(zone)), expected);
        }
    }
}
