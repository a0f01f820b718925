//! Booleans, scores and durations as Pacemaker writes them.

use std::time::Duration;

use cluster_model::{Role, Score};

/// Pacemaker counts milliseconds in 32 bits.
const DURATION_MS_MAX: f64 = u32::MAX as f64;

/// Whether Pacemaker takes a value for true.
pub fn is_yes(text: &str) -> bool {
    boolean(text) == Some(true)
}

pub(crate) fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "on" | "yes" | "y" | "1" => Some(true),
        "false" | "off" | "no" | "n" | "0" => Some(false),
        _ => None,
    }
}

/// `100`, `-5`, `INFINITY`, `-inf`.
pub fn score(text: &str) -> Option<i32> {
    const INFINITY: i32 = Score::INFINITY.value();
    match text.to_ascii_lowercase().as_str() {
        "infinity" | "+infinity" | "inf" | "+inf" => Some(INFINITY),
        "-infinity" | "-inf" => Some(-INFINITY),
        // Old tools wrote `2.0`.
        number if number.ends_with(".0") => score(number.trim_end_matches(".0")),
        number => Score::parse(number).map(Score::value),
    }
}

/// The number at the start of a text, which is what Pacemaker makes of a value such as `10x`.
pub(crate) fn leading_integer(text: &str) -> Option<i64> {
    let text = text.trim_start();
    let is_part = |(at, c): &(usize, char)| c.is_ascii_digit() || *at == 0 && matches!(c, '+' | '-');
    text[..text.char_indices().take_while(is_part).count()].parse().ok()
}

pub(crate) fn role(text: &str) -> Option<Role> {
    match text.to_ascii_lowercase().as_str() {
        "stopped" => Some(Role::Stopped),
        "started" => Some(Role::Started),
        "slave" | "unpromoted" => Some(Role::Unpromoted),
        "master" | "promoted" => Some(Role::Promoted),
        _ => None,
    }
}

/// `10`, `10s`, `500ms`, `2min`, `1h`, or ISO 8601's `PT10S`; in whole milliseconds.
pub fn duration(text: &str) -> Option<Duration> {
    let text = text.trim().to_ascii_lowercase();
    let ms = match text.strip_prefix('p') {
        Some(period) => period_ms(period)?,
        None => {
            let (number, unit) = leading_number(&text)?;
            number * unit_ms(unit.trim())?
        }
    };
    (ms <= DURATION_MS_MAX).then(|| Duration::from_millis(ms.round() as u64))
}

fn leading_number(text: &str) -> Option<(f64, &str)> {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    Some((text[..end].parse().ok()?, &text[end..]))
}

fn unit_ms(unit: &str) -> Option<f64> {
    match unit {
        "us" | "usec" => Some(0.001),
        "ms" | "msec" => Some(1.0),
        "" | "s" | "sec" | "secs" | "second" | "seconds" => Some(1e3),
        "m" | "min" | "mins" | "minute" | "minutes" => Some(60e3),
        "h" | "hr" | "hour" | "hours" => Some(3600e3),
        _ => None,
    }
}

/// Pacemaker accepts hours and seconds without the `T`, and counts a month as 30 days.
fn period_ms(mut rest: &str) -> Option<f64> {
    const DAY_MS: f64 = 86_400e3;
    let mut ms = 0.0;
    let mut is_time = false;
    loop {
        if let Some(time) = rest.strip_prefix('t') {
            rest = time;
            is_time = true;
        }
        let (number, after) = leading_number(rest)?;
        let (unit, after) = after.split_at_checked(1)?;
        ms += number
            * match unit {
                "y" => 365.0 * DAY_MS,
                "m" if !is_time => 30.0 * DAY_MS,
                "w" => 7.0 * DAY_MS,
                "d" => DAY_MS,
                unit => unit_ms(unit)?,
            };
        if after.is_empty() {
            return Some(ms);
        }
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use super::duration;

    #[test]
    fn durations() {
        let ms = |text: &str| duration(text).map(|duration| duration.as_millis());
        for (text, expected) in [
            ("10", 10_000),
            ("500ms", 500),
            ("2 Min", 120_000),
            ("PT1M30S", 90_000),
            ("P10S", 10_000),
            ("P1D", 86_400_000),
        ] {
            assert_eq!(ms(text), Some(expected), "{text}");
        }
        for text in ["", "P", "PT", "-1", "10x", "1s1", "P1é", "99999999999999999999h"] {
            assert_eq!(ms(text), None, "{text}");
        }
    }
}
