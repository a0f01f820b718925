//! Parses and validates option values: numbers with units, flags and keywords.

use super::options::{Kind, OptionDef};

/// An option's base unit, which applies to a number without a suffix and to which suffixed numbers are
/// converted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Scale {
    /// The option's number is unscaled: it counts bytes, or is a plain count.
    One,
    /// Units of 1024 bytes.
    Kib,
    /// Sectors of 512 bytes.
    Sectors,
}

impl Scale {
    fn shift(self) -> i32 {
        match self {
            Self::One => 0,
            Self::Kib => 10,
            Self::Sectors => 9,
        }
    }
}

/// Why a value is invalid for its option.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct BadValue {
    pub message: String,
    /// A description of the valid values.
    pub help: String,
    /// The valid keywords, if the option takes one of a list.
    pub choices: Vec<&'static str>,
}

/// Parses a number with an optional suffix (`k`, `M`, `G`, or `s` for sectors) into units of `scale`,
/// rounding up as drbdsetup does.
pub fn number(text: &str, scale: Scale) -> Option<u64> {
    let digits = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    let unit_shift = match &text[digits.len()..] {
        "" => scale.shift(),
        "k" | "K" => 10,
        "m" | "M" => 20,
        "g" | "G" => 30,
        "s" => 9,
        _ => return None,
    };
    if !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let count: u64 = digits.parse().ok()?;
    let shift = unit_shift - scale.shift();
    if shift < 0 {
        let divisor = 1_u64 << -shift;
        Some(count.div_ceil(divisor))
    } else {
        count.checked_mul(1_u64 << shift)
    }
}

/// Validates a value and returns its normalized form (`protocol c` becomes `C`).
///
/// # Errors
/// If the value has the wrong type or is out of range.
pub fn check(option: &OptionDef, value: &str) -> Result<String, BadValue> {
    let bad = |message: String, help: String| BadValue { message, help, choices: Vec::new() };
    match option.kind {
        Kind::Number { min, max, scale, unit, .. } => {
            let range = range_text(min, max, unit);
            let Some(number) = number(value, scale) else {
                return Err(bad(
                    format!("`{value}` is not a number"),
                    format!("`{}` takes {range}; units are k, M, G, and s for sectors", option.name),
                ));
            };
            if (min..=max).contains(&number) {
                Ok(value.to_owned())
            } else {
                Err(bad(
                    format!("`{} {value}` is out of range", option.name),
                    format!("`{}` takes {range}", option.name),
                ))
            }
        }
        Kind::Flag { .. } => match value {
            "yes" | "no" => Ok(value.to_owned()),
            _ => Err(bad(
                format!("`{value}` is neither yes nor no"),
                format!("write `{};`, `{0} yes;` or `{0} no;`", option.name),
            )),
        },
        Kind::Choice(choices) => {
            let is_node = option.name == "after-sb-0pri" && value.starts_with("discard-node-");
            if is_node || choices.iter().any(|&(name, _)| name == value) {
                return Ok(value.to_owned());
            }
            let choices: Vec<_> = choices.iter().map(|&(name, _)| name).collect();
            let help = format!("`{}` is one of {}", option.name, choices.join(", "));
            Err(BadValue { message: format!("`{value}` is not a value of `{}`", option.name), help, choices })
        }
        Kind::Protocol => match value {
            "A" | "a" | "B" | "b" | "C" | "c" => Ok(value.to_ascii_uppercase()),
            _ => Err(bad(
                format!("unknown protocol `{value}`"),
                "`protocol` is A (asynchronous), B (semi-synchronous) or C (synchronous)".into(),
            )),
        },
        Kind::Text { bytes_max } if value.len() > bytes_max => Err(bad(
            format!("value of `{}` is {} bytes long", option.name, value.len()),
            format!("`{}` takes at most {bytes_max} bytes", option.name),
        )),
        Kind::Device | Kind::Text { .. } | Kind::Obsolete => Ok(value.to_owned()),
    }
}

/// Describes a range, such as `1 to 600 tenths of a second`.
fn range_text(min: u64, max: u64, unit: &str) -> String {
    let blank = if unit.is_empty() { "" } else { " " };
    format!("{min} to {max}{blank}{unit}")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Scale, number};

    #[test]
    fn units_match_drbdsetup() {
        for (text, scale, expected) in [
            ("30M", Scale::Kib, Some(30 << 10)),
            ("30m", Scale::Kib, Some(30 << 10)),
            ("250", Scale::Kib, Some(250)),
            ("250k", Scale::Kib, Some(250)),
            ("1s", Scale::Kib, Some(1)),
            ("3s", Scale::Kib, Some(2)),
            ("100", Scale::Sectors, Some(100)),
            ("50k", Scale::Sectors, Some(100)),
            ("1G", Scale::One, Some(1 << 30)),
            ("4K", Scale::One, Some(4096)),
            ("", Scale::One, None),
            ("M", Scale::One, None),
            ("-1", Scale::One, None),
            ("1x", Scale::One, None),
            ("99999999999G", Scale::One, None),
            ("99999999999999999999", Scale::One, None),
        ] {
            assert_eq!(number(text, scale), expected, "{text}");
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "\\PC{0,24}") {
            for scale in [Scale::One, Scale::Kib, Scale::Sectors] {
                let _ = number(&text, scale);
            }
        }
    }
}
