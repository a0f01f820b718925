//! Validates option values, with the error messages of upstream's `options.c`.

pub use gluster_format::volfile::boolean;

use super::{ValueType, VolumeOption};
use crate::Refusal;

/// Parses a non-negative number, optionally followed by one of `units`.
fn with_unit(text: &str, units: &[(&str, i64)]) -> Option<i64> {
    let end = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let factor = match unit {
        "" => 1,
        _ => units.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit))?.1,
    };
    let number: f64 = number.trim().parse().ok()?;
    let whole = number * factor as f64;
    (number >= 0.0 && whole < i64::MAX as f64).then_some(whole as i64)
}

/// Parses a size such as `64MB`, like upstream's `gf_string2bytesize`.
pub fn size_bytes(text: &str) -> Option<i64> {
    const UNITS: [(&str, i64); 11] = [
        ("B", 1),
        ("K", 1 << 10),
        ("KB", 1 << 10),
        ("M", 1 << 20),
        ("MB", 1 << 20),
        ("G", 1 << 30),
        ("GB", 1 << 30),
        ("T", 1 << 40),
        ("TB", 1 << 40),
        ("P", 1 << 50),
        ("PB", 1 << 50),
    ];
    with_unit(text, &UNITS)
}

/// Parses a duration such as `5min`, like upstream's `gf_string2time`.
pub fn seconds(text: &str) -> Option<i64> {
    const UNITS: [(&str, i64); 11] = [
        ("s", 1),
        ("sec", 1),
        ("m", 60),
        ("min", 60),
        ("h", 3600),
        ("hr", 3600),
        ("d", 86_400),
        ("days", 86_400),
        ("w", 604_800),
        ("wk", 604_800),
        ("weeks", 604_800),
    ];
    with_unit(text, &UNITS)
}

fn percent(text: &str) -> Option<f64> {
    text.strip_suffix('%').unwrap_or(text).parse().ok().filter(|share: &f64| share.is_finite())
}

/// Whether `word` is an address, network or host name, optionally with the wildcards `*` and `?`, or has the
/// form `/DIRECTORY(ADDRESS|ADDRESS)`.
fn is_address(word: &str) -> bool {
    if word.contains(|c| ":*?/[]!()|".contains(c)) {
        return word.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:*?/[]!()|".contains(c));
    }
    let is_label = |label: &str| {
        let ends = [label.chars().next(), label.chars().last()];
        ends.into_iter().all(|c| c.is_some_and(|c| c.is_ascii_alphanumeric()))
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    word.split('.').all(is_label)
}

impl VolumeOption {
    /// Validates a value for this option.
    ///
    /// # Errors
    /// If the value has the wrong type or is out of range.
    pub fn check(&self, value: &str) -> Result<(), Refusal> {
        // The client and brick log levels have the same name in upstream's messages.
        let name =
            if self.key.ends_with("-log-level") { "log-level" } else { self.name.trim_start_matches('!') };
        let in_range = |number: i64, (least, most): (i64, i64)| {
            if (least..=most).contains(&number) {
                return Ok(());
            }
            Refusal::new(match (least, most) {
                (_, i64::MAX) => {
                    format!("'{number}' in 'option {name} {value}' is smaller than minimum value '{least}'")
                }
                _ => format!("'{number}' in 'option {name} {value}' is out of range [{least} - {most}]"),
            })
        };
        let number_format = || Refusal(format!("invalid number format \"{value}\" in option \"{name}\""));
        match self.value_type {
            ValueType::Any => Ok(()),
            ValueType::Boolean if boolean(value).is_some() => Ok(()),
            ValueType::Boolean => {
                Refusal::new(format!("option {name} {value}: '{value}' is not a valid boolean value"))
            }
            ValueType::Int(least, most) => {
                in_range(value.trim().parse().map_err(|_| number_format())?, (least, most))
            }
            ValueType::Size(least, most) => {
                in_range(size_bytes(value).ok_or_else(number_format)?, (least, most))
            }
            ValueType::Seconds(least, most) => {
                let invalid = || Refusal(format!("invalid time format \"{value}\" in \"option {name}\""));
                in_range(seconds(value).ok_or_else(invalid)?, (least, most))
            }
            ValueType::PercentOrSize if !value.ends_with('%') && size_bytes(value).is_some() => Ok(()),
            ValueType::Percent | ValueType::PercentOrSize => match percent(value) {
                Some(share) if (0.0..=100.0).contains(&share) => Ok(()),
                Some(share) => {
                    Refusal::new(format!("'{share:.6}' in 'option {name} {value}' is out of range [0 - 100]"))
                }
                None => Refusal::new(format!("invalid percent format \"{value}\" in \"option {name}\"")),
            },
            ValueType::Path if value.contains("../") => Refusal::new(format!("invalid path given '{value}'")),
            ValueType::Path if value.starts_with('/') => Ok(()),
            ValueType::Path => {
                Refusal::new(format!("option {name} {value}: '{value}' is not an absolute path name"))
            }
            ValueType::Addresses => {
                match value.split(',').find(|word| !word.is_empty() && !is_address(word.trim())) {
                    None => Ok(()),
                    Some(word) => Refusal::new(format!(
                        "option {name} {value}: '{word}' is not a valid internet-address"
                    )),
                }
            }
            ValueType::OneOf(words) if words.iter().any(|word| word.eq_ignore_ascii_case(value)) => Ok(()),
            ValueType::OneOf(words) => Refusal::new(format!(
                "option {name} {value}: '{value}' is not valid (possible options are {}.)",
                words.join(", ")
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{boolean, size_bytes};
    use crate::options::TABLE;

    fn refused(key: &str, value: &str) -> Option<String> {
        let option = TABLE.iter().find(|option| option.key == key).expect("an option");
        option.check(value).err().map(|refusal| refusal.0)
    }

    #[test]
    fn values_and_units() {
        assert_eq!((boolean("Enable"), boolean("off"), boolean("maybe")), (Some(true), Some(false), None));
        assert_eq!(size_bytes("1.5KB"), Some(1536));
        assert_eq!(size_bytes("64MB"), Some(64 << 20));
        assert_eq!((size_bytes("-1"), size_bytes("1XB"), size_bytes("")), (None, None, None));
    }

    #[test]
    fn error_messages_match_upstream() {
        assert_eq!(refused("cluster.eager-lock", "on"), None);
        assert_eq!(
            refused("cluster.eager-lock", "maybe").as_deref(),
            Some("option eager-lock maybe: 'maybe' is not a valid boolean value")
        );
        assert_eq!(
            refused("performance.io-thread-count", "65").as_deref(),
            Some("'65' in 'option thread-count 65' is out of range [1 - 64]")
        );
        assert_eq!(
            refused("performance.md-cache-timeout", "x").as_deref(),
            Some("invalid number format \"x\" in option \"md-cache-timeout\"")
        );
        assert_eq!(refused("auth.allow", "192.168.50.*,web*"), None);
        assert!(refused("auth.allow", "a b").is_some() && refused("auth.allow", "example..org").is_some());
        assert_eq!(refused("auth.allow", "web-0.example.org,10.0.0.1,"), None);
    }
}
