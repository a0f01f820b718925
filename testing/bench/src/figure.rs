//! Single measured quantities and their targets.

use serde::Serialize;

/// The target that a benchmark's measured quantity should meet, in the unit of that quantity.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Goal {
    AtMost(f64),
    AtLeast(f64),
}

impl std::fmt::Display for Goal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::AtMost(bound) => write!(f, "at most {bound}"),
            Self::AtLeast(bound) => write!(f, "at least {bound}"),
        }
    }
}

/// A quantity that was measured once or in several rounds.
#[derive(Clone, Debug, Serialize)]
pub struct Figure {
    /// The measured quantity's label in the benchmark report.
    pub what: String,
    /// The unit that the benchmark report prints after the value. Empty for a ratio.
    pub unit: &'static str,
    pub goal: Option<Goal>,
    /// The measured value of each benchmark round.
    pub values: Vec<f64>,
}

impl Figure {
    /// Creates a benchmark result from a single measurement.
    pub fn once(what: impl Into<String>, value: f64, unit: &'static str, goal: Option<Goal>) -> Self {
        Self { what: what.into(), unit, goal, values: vec![value] }
    }

    /// Returns the median, or NaN if there are no values.
    pub fn median(&self) -> f64 {
        let mut sorted = self.values.clone();
        sorted.sort_by(f64::total_cmp);
        sorted.get(sorted.len() / 2).copied().unwrap_or(f64::NAN)
    }
}

impl std::fmt::Display for Figure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let median = self.median();
        let decimals = if median < 10.0 { 2 } else { 0 };
        write!(f, "{}: {median:.decimals$}", self.what)?;
        if !self.unit.is_empty() {
            write!(f, " {}", self.unit)?;
        }
        self.goal.map_or(Ok(()), |goal| write!(f, " (goal: {goal})"))
    }
}
