//! Dates and times in the forms of ISO 8601 that Pacemaker accepts.

use jiff::civil::{Date, DateTime, ISOWeekDate, Weekday};
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp, ZonedDateTime};

/// Parses a calendar, ordinal or week date, with an optional time and offset: `2005-01-20`, `2005-020T12:30`,
/// `2005-W03-4 12:30:00 +01:00`, `20050120T123000Z` or `epoch`. `now` supplies a missing date and time zone.
pub fn parse_date_time(text: &str, now: &ZonedDateTime) -> Option<ZonedDateTime> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("epoch") {
        return Some(Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC));
    }
    let (day, rest) = if text.starts_with('T') || text.get(2..3) == Some(":") {
        (now.date(), text.strip_prefix('T').unwrap_or(text))
    } else {
        let (day, rest) = text.split_once(['T', ' ']).unwrap_or((text, ""));
        (date(day)?, rest.trim_start())
    };
    let (clock, zone) = rest.split_at(rest.find(['Z', '+', '-', ' ']).unwrap_or(rest.len()));
    let since_midnight_s: i32 = if clock.is_empty() { 0 } else { clock_s(clock)? };
    let time = DateTime::from(day).checked_add(SignedDuration::from_secs(since_midnight_s.into())).ok()?;
    let zone = match zone.trim_start().split_at_checked(1) {
        None if zone.is_empty() => now.time_zone().clone(),
        Some(("Z", "")) => TimeZone::UTC,
        Some(("+", offset)) => Offset::from_seconds(clock_s(offset)?).ok()?.to_time_zone(),
        Some(("-", offset)) => Offset::from_seconds(-clock_s(offset)?).ok()?.to_time_zone(),
        _ => return None,
    };
    time.to_zoned_datetime(zone).ok()
}

fn number<T: std::str::FromStr>(text: &str) -> Option<T> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

fn date(text: &str) -> Option<Date> {
    let parts: Vec<&str> = match (text.contains('-'), text.len()) {
        (true, _) => text.splitn(4, '-').collect(),
        (false, 7) => vec![text.get(..4)?, text.get(4..)?],
        (false, 8) if text.contains('W') => vec![text.get(..4)?, text.get(4..7)?, text.get(7..)?],
        (false, _) => vec![text.get(..4)?, text.get(4..6)?, text.get(6..)?],
    };
    match parts[..] {
        [year, week, day] if week.starts_with('W') => {
            let day = Weekday::from_monday_one_offset(number(day)?).ok()?;
            Some(ISOWeekDate::new(number(year)?, number(&week[1..])?, day).ok()?.date())
        }
        [year, month, day] => Date::new(number(year)?, number(month)?, number(day)?).ok(),
        [year, day] => Date::new(number(year)?, 1, 1).ok()?.with().day_of_year(number(day)?).build().ok(),
        _ => None,
    }
}

/// `12`, `12:30`, `12:30:15` or `123015`, up to `24:00:00`. A fraction of a second is dropped.
fn clock_s(text: &str) -> Option<i32> {
    let (text, fraction) = text.split_once('.').unwrap_or((text, "0"));
    number::<u64>(fraction)?;
    let parts: Vec<&str> = match text.contains(':') {
        true => text.splitn(3, ':').collect(),
        false => text.as_bytes().chunks(2).take(4).map(str::from_utf8).collect::<Result<_, _>>().ok()?,
    };
    let part = |at: usize| parts.get(at).map_or(Some(0), |part| number::<u8>(part)).map(i32::from);
    let hours = part(0)?;
    let minutes = part(1)?;
    let seconds = part(2)?;
    let total_s = hours * 3600 + minutes * 60 + seconds;
    ((1..=3).contains(&parts.len()) && minutes < 60 && seconds < 60 && total_s <= 24 * 3600)
        .then_some(total_s)
}

#[cfg(test)]
mod tests {
    use jiff::ZonedDateTime;

    fn utc(text: &str) -> Option<String> {
        let now: ZonedDateTime = "2020-06-01T08:00:00+02:00[+02:00]".parse().unwrap();
        super::parse_date_time(text, &now).map(|time| time.timestamp().to_string())
    }

    #[test]
    fn all_forms_of_one_time() {
        for text in [
            "2005-01-20 12:30",
            "2005-020T12:30:00",
            "2005-W03-4 10:30:00Z",
            "2005W034T103000Z",
            "20050120T113000+01",
            "2005020 05:00:00 -05:30",
            "2005-1-20 10:30:00.25 Z",
        ] {
            assert_eq!(utc(text).as_deref(), Some("2005-01-20T10:30:00Z"), "{text}");
        }
    }

    #[test]
    fn missing_parts_have_defaults() {
        assert_eq!(utc("2005-020").as_deref(), Some("2005-01-19T22:00:00Z"));
        assert_eq!(utc("2005-019 24:00:00"), utc("2005-020"));
        assert_eq!(utc("02:00").as_deref(), Some("2020-06-01T00:00:00Z"));
        assert_eq!(utc("epoch").as_deref(), Some("1970-01-01T00:00:00Z"));
    }

    #[test]
    fn impossible_times_are_refused() {
        for text in [
            "",
            "2005",
            "2005-366",
            "2005-02-30",
            "2005-W54-1",
            "2005-020 24:01",
            "2005-020 1:60",
            "2005-020 1 é",
        ] {
            assert_eq!(utc(text), None, "{text}");
        }
    }
}
