//! `lockstep lab fault clock`: makes a server's wall clock jump.

use crate::clock;
use crate::error::{Error, Result};
use crate::events::{self, EventKind};
use crate::layout::Lab;
use crate::state::Records;

/// The suffix and the length in milliseconds of each time unit, largest first.
const UNITS: [(&str, i64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// The largest clock offset: a thousand years.
const OFFSET_MS_MAX: i64 = 365_250 * 86_400_000;

/// A change to a server's clock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Jump {
    /// Shifts the wall clock of a test lab container by this many milliseconds, on top of any earlier shift.
    By(i64),
    /// Sets the wall clock of a test lab container back to the host's time.
    True,
}

/// Parses `+1h`, `-30s`, `+250ms` or `true`.
pub fn parse_jump(text: &str) -> std::result::Result<Jump, String> {
    if text == "true" {
        return Ok(Jump::True);
    }
    let wrong = || "write it as +1h, -30s, +250ms, +2d, or true".to_owned();
    let digits = text.strip_prefix(['+', '-']).ok_or_else(wrong)?;
    let unit_at = digits.find(|letter: char| !letter.is_ascii_digit()).ok_or_else(wrong)?;
    let (number, unit) = digits.split_at(unit_at);
    let (_, unit_ms) = UNITS.into_iter().find(|(word, _)| *word == unit).ok_or_else(wrong)?;
    let number: i64 = number.parse().map_err(|_| wrong())?;
    let ms = number.checked_mul(unit_ms).filter(|&ms| ms <= OFFSET_MS_MAX);
    let ms = ms.ok_or_else(|| "a clock jumps by 365250 days at most".to_owned())?;
    Ok(Jump::By(if text.starts_with('-') { -ms } else { ms }))
}

/// Formats an offset for [`parse_jump`], in the largest unit that represents it exactly.
fn format_offset(ms: i64) -> String {
    let sign = if ms < 0 { '-' } else { '+' };
    let exact = UNITS.into_iter().find(|(_, unit_ms)| ms % unit_ms == 0);
    exact.map_or_else(String::new, |(word, unit_ms)| format!("{sign}{}{word}", (ms / unit_ms).unsigned_abs()))
}

/// Makes the wall clock of the lab server `wanted` jump. The offset persists across reboots.
pub fn set(lab: &Lab, wanted: &str, jump: Jump) -> Result<()> {
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    let server = records.server("fault clock", wanted)?.clone();
    let before_ms = records.faults.clock_ahead_ms(server.id);
    let ahead_ms = match jump {
        Jump::True => 0,
        Jump::By(ms) => before_ms.saturating_add(ms),
    };
    if ahead_ms.abs() > OFFSET_MS_MAX {
        return Err(Error::refused(format!(
            "fault clock: the clock of {} would be off by {}; the limit is {}",
            server.name,
            format_offset(ahead_ms),
            format_offset(OFFSET_MS_MAX)
        )));
    }
    records.faults.clocks.retain(|&(other, _)| other != server.id);
    if ahead_ms != 0 {
        records.faults.clocks.push((server.id, ahead_ms));
    }
    if let Err(error) = clock::set(lab, &server, ahead_ms).and_then(|()| records.save(lab, &lock)) {
        // Roll back, and report the original error.
        let _ = clock::set(lab, &server, before_ms);
        return Err(error);
    }
    match jump {
        Jump::True => events::append(lab, EventKind::Heal, &["clock", &server.name, "true"]),
        Jump::By(ms) => events::append(lab, EventKind::Fault, &["clock", &server.name, &format_offset(ms)]),
    }
}

/// Returns the command arguments and the description of a clock offset.
pub fn describe(server: &str, ahead_ms: i64) -> ([String; 3], String) {
    let text = format_offset(ahead_ms);
    let amount = &text[1..];
    let way = if ahead_ms < 0 { "behind" } else { "ahead" };
    let meaning = format!("the clock of server {server} is {amount} {way}");
    (["clock".to_owned(), server.to_owned(), text], meaning)
}

#[cfg(test)]
mod tests {
    use super::{Jump, format_offset, parse_jump};

    #[test]
    fn jumps_are_parsed_and_formatted() {
        for (typed, ms) in [
            ("+1h", 3_600_000),
            ("-30s", -30_000),
            ("+250ms", 250),
            ("+2d", 172_800_000),
            ("-90m", -5_400_000),
        ] {
            assert_eq!(parse_jump(typed), Ok(Jump::By(ms)));
            assert_eq!(format_offset(ms), typed);
        }
        assert_eq!(format_offset(5_400_000), "+90m");
        assert_eq!(parse_jump("true"), Ok(Jump::True));
        for wrong in
            ["1h", "+", "+h", "+1", "+1y", "+1h30m", "-", "false", "+99999999999999999999s", "+400000d"]
        {
            assert!(parse_jump(wrong).is_err(), "{wrong} was taken");
        }
    }
}
