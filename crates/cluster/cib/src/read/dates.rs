//! Date expressions.

use std::ops::RangeInclusive;

use jiff::{Span, ZonedDateTime};
use support::Risk;

use super::reader::{Reader, Setting};
use crate::element::Element;
use crate::iso8601::parse_date_time;

/// An attribute of `<date_spec>`, its value at a time, and the seconds for which that value lasts at least.
type Field = (&'static str, fn(&ZonedDateTime) -> i16, i64);

/// Every offset from UTC is a multiple of this, so a local hour or day begins at such a multiple.
const QUARTER_HOUR_S: i64 = 15 * 60;

const FIELDS: [Field; 10] = [
    ("seconds", |time| time.second().into(), 1),
    ("minutes", |time| time.minute().into(), 60),
    ("hours", |time| time.hour().into(), QUARTER_HOUR_S),
    ("monthdays", |time| time.day().into(), QUARTER_HOUR_S),
    ("weekdays", |time| time.weekday().to_monday_one_offset().into(), QUARTER_HOUR_S),
    ("yeardays", ZonedDateTime::day_of_year, QUARTER_HOUR_S),
    ("months", |time| time.month().into(), QUARTER_HOUR_S),
    ("weeks", |time| time.date().iso_week_date().week().into(), QUARTER_HOUR_S),
    ("years", ZonedDateTime::year, QUARTER_HOUR_S),
    ("weekyears", |time| time.date().iso_week_date().year(), QUARTER_HOUR_S),
];

/// Whether a `<date_expression>` holds now; `None` if it is reported as invalid.
pub fn holds<'a>(reader: &mut Reader<'a>, element: &'a Element) -> Option<bool> {
    let operation = match reader.attribute(element, "operation") {
        Some(operation) => reader.word(operation)?,
        None => "in_range",
    };
    let mut bound = |name: &'a str| {
        let setting = reader.required(element, name)?;
        Some(time(reader, setting)?.timestamp().as_second())
    };
    let range_s = match operation {
        "date_spec" => return matches_spec(reader, element),
        "gt" => bound("start")? + 1..=i64::MAX,
        "lt" => i64::MIN..=bound("end")? - 1,
        _ => range_s(reader, element)?,
    };
    let now_s = reader.now().timestamp().as_second();
    if now_s < *range_s.start() {
        reader.expire_at(*range_s.start());
    } else if now_s <= *range_s.end() && *range_s.end() < i64::MAX {
        reader.expire_at(range_s.end() + 1);
    }
    Some(range_s.contains(&now_s))
}

pub fn time<'a>(reader: &mut Reader<'a>, setting: Setting<'a>) -> Option<ZonedDateTime> {
    let now = reader.now();
    let expected = "an ISO 8601 date, such as 2030-01-31 or 2030-01-31 18:00:00 +01:00,";
    reader.parse(setting, Risk::Unsafe, expected, |text| parse_date_time(text, now))
}

fn range_s<'a>(reader: &mut Reader<'a>, element: &'a Element) -> Option<RangeInclusive<i64>> {
    let [start, end] =
        ["start", "end"].map(|name| reader.attribute(element, name).map(|own| time(reader, own)));
    let (start, end) = match (start, end, reader.child(element, "duration")) {
        (Some(None), ..) | (_, Some(None), _) => return None,
        (None, None, _) => {
            reader.invalid(element, &element.name, Risk::Unsafe, "it has neither start nor end".to_owned());
            return None;
        }
        (Some(Some(start)), None, Some(duration)) => {
            let end = after(reader, &start, duration)?;
            (Some(start), Some(end))
        }
        (start, end, duration) => {
            if let Some(duration) = duration {
                reader.skip(duration);
                reader.warn(duration, "duration", "it has no effect, because the range has an end");
            }
            (start.flatten(), end.flatten())
        }
    };
    let seconds = |time: ZonedDateTime| time.timestamp().as_second();
    Some(start.map_or(i64::MIN, seconds)..=end.map_or(i64::MAX, seconds))
}

fn after<'a>(reader: &mut Reader<'a>, start: &ZonedDateTime, duration: &'a Element) -> Option<ZonedDateTime> {
    type Unit = fn(Span, i64) -> Result<Span, jiff::Error>;
    let units: [(&str, Unit); 7] = [
        ("years", Span::try_years),
        ("months", Span::try_months),
        ("weeks", Span::try_weeks),
        ("days", Span::try_days),
        ("hours", Span::try_hours),
        ("minutes", Span::try_minutes),
        ("seconds", Span::try_seconds),
    ];
    let mut end = start.clone();
    for (name, unit) in units {
        if let Some(setting) = reader.attribute(duration, name) {
            end = reader.parse(
                setting,
                Risk::Unsafe,
                "a whole number that ends before the year 10000",
                |text| end.checked_add(unit(Span::new(), text.trim().parse().ok()?).ok()?).ok(),
            )?;
        }
    }
    Some(end)
}

fn matches_spec<'a>(reader: &mut Reader<'a>, expression: &'a Element) -> Option<bool> {
    let Some(spec) = reader.child(expression, "date_spec") else {
        reader.invalid(expression, &expression.name, Risk::Unsafe, "it has no date_spec".to_owned());
        return None;
    };
    let now = reader.now();
    let mut holds = true;
    for (name, value_at, lasts_s) in FIELDS {
        let Some(setting) = reader.attribute(spec, name) else { continue };
        let range: RangeInclusive<i16> =
            reader.parse(setting, Risk::Unsafe, "a number or a range such as 9-16", range)?;
        holds &= range.contains(&value_at(now));
        reader.expire_at((now.timestamp().as_second().div_euclid(lasts_s) + 1) * lasts_s);
    }
    Some(holds)
}

/// `5`, `1-5`, `5-` or `-5`.
fn range(text: &str) -> Option<RangeInclusive<i16>> {
    let (low, high) = text.split_once('-').unwrap_or((text, text));
    let bound =
        |text: &str, open: i16| if text.trim().is_empty() { Some(open) } else { text.trim().parse().ok() };
    Some(bound(low, i16::MIN)?..=bound(high, i16::MAX)?).filter(|range| *range != (i16::MIN..=i16::MAX))
}
