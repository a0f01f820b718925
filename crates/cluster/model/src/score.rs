//! Scores, and their arithmetic with infinities.

use std::fmt;
use std::ops::{Add, AddAssign, Neg};

/// A preference between `-INFINITY` and `INFINITY`. In a sum, `-INFINITY` outweighs everything and `INFINITY`
/// everything else.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Score(i32);

impl Score {
    pub const ZERO: Self = Self(0);
    pub const INFINITY: Self = Self(1_000_000);
    pub const MINUS_INFINITY: Self = Self(-1_000_000);

    /// Values beyond an infinity become that infinity.
    pub fn new(value: i64) -> Self {
        Self(value.clamp(Self::MINUS_INFINITY.0.into(), Self::INFINITY.0.into()) as i32)
    }

    /// Parses a whole number or `[+-]INFINITY`.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let magnitude = text.strip_prefix(['+', '-']).unwrap_or(text);
        let is_number = !magnitude.is_empty() && magnitude.bytes().all(|byte| byte.is_ascii_digit());
        let score: Self = match magnitude {
            _ if is_number => magnitude.parse().map_or(Self::INFINITY, Self::new),
            _ if magnitude.eq_ignore_ascii_case("INFINITY") => Self::INFINITY,
            _ => return None,
        };
        Some(if text.starts_with('-') { -score } else { score })
    }

    pub const fn value(self) -> i32 {
        self.0
    }

    pub fn is_infinite(self) -> bool {
        self == Self::INFINITY || self == Self::MINUS_INFINITY
    }
}

impl Add for Score {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        if self == Self::MINUS_INFINITY || other == Self::MINUS_INFINITY {
            Self::MINUS_INFINITY
        } else if self == Self::INFINITY || other == Self::INFINITY {
            Self::INFINITY
        } else {
            Self::new(i64::from(self.0 + other.0))
        }
    }
}

impl AddAssign for Score {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Neg for Score {
    type Output = Self;

    fn neg(self) -> Self {
        Self(-self.0)
    }
}

impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::INFINITY => f.pad("INFINITY"),
            Self::MINUS_INFINITY => f.pad("-INFINITY"),
            Self(value) => value.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Score;

    #[test]
    fn minus_infinity_outweighs_infinity() {
        assert_eq!(Score::INFINITY + Score::MINUS_INFINITY, Score::MINUS_INFINITY);
        assert_eq!(Score::INFINITY + Score::new(-999_999), Score::INFINITY);
        assert_eq!(Score::new(600_000) + Score::new(600_000), Score::INFINITY);
    }

    #[test]
    fn large_numbers_are_infinite() {
        assert_eq!(Score::parse("-99999999999999999999"), Some(Score::MINUS_INFINITY));
        assert_eq!(Score::parse("+INFINITY"), Some(Score::INFINITY));
        assert_eq!([Score::parse(""), Score::parse("-"), Score::parse("1x")], [None; 3]);
    }
}
