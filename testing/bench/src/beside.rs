//! The same measured of the original and of ours, in deployments that took turns.

use serde::Serialize;

/// One row of a table.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Beside {
    /// As printed.
    pub what: &'static str,
    /// As printed.
    pub unit: &'static str,
    /// More is better; otherwise less is.
    pub is_rate: bool,
    /// How many times as good as the original's best ours should be.
    pub goal: f64,
    /// One value for each deployment.
    pub original: Vec<f64>,
    /// The same of ours.
    pub ours: Vec<f64>,
    /// The same of a bare disk, if it was measured.
    pub disk: Vec<f64>,
    /// The same of a file system in memory behind FUSE.
    pub floor: Vec<f64>,
}

impl Beside {
    /// From the best to the worst.
    fn sorted(&self, values: &[f64]) -> Vec<f64> {
        let mut values = values.to_vec();
        values.sort_by(f64::total_cmp);
        if self.is_rate {
            values.reverse();
        }
        values
    }

    /// How many times as good as the other value this is.
    fn ratio(&self, value: f64, other: f64) -> f64 {
        if self.is_rate { value / other } else { other / value }
    }
}

/// What the columns are.
pub const HEAD: &str = "                                          disk      FUSE  original    (best)      ours          times as good, as the best";

impl std::fmt::Display for Beside {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (original, ours) = (self.sorted(&self.original), self.sorted(&self.ours));
        let median = |values: &[f64]| values.get(values.len() / 2).copied().unwrap_or(f64::NAN);
        let best = original.first().copied().unwrap_or(f64::NAN);
        let (theirs, ours) = (median(&original), median(&ours));
        let decimals = if theirs < 100.0 { 3 } else { 0 };
        let [disk, floor] = [&self.disk, &self.floor].map(|values| match median(&self.sorted(values)) {
            value if value.is_nan() => String::new(),
            value => format!("{value:.decimals$}"),
        });
        write!(
            f,
            "{:36} {disk:>9} {floor:>9} {theirs:9.decimals$} {best:9.decimals$} {ours:9.decimals$} {:7} {:6.2} {:6.2} (goal: {})",
            self.what,
            self.unit,
            self.ratio(ours, theirs),
            self.ratio(ours, best),
            self.goal
        )
    }
}

#[cfg(test)]
mod tests {
    use super::Beside;

    #[test]
    fn less_time_and_more_speed_are_better() {
        let row = |is_rate, original: [f64; 3]| Beside {
            what: "",
            unit: "",
            is_rate,
            goal: 1.0,
            original: original.into(),
            ours: vec![20.0, 10.0, 90.0],
            ..Beside::default()
        };
        let told = |row: Beside| row.to_string().split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(
            told(row(false, [40.0, 30.0, 50.0])),
            ["40.000", "30.000", "20.000", "2.00", "1.50", "(goal:", "1)"]
        );
        assert_eq!(
            told(row(true, [40.0, 30.0, 50.0])),
            ["40.000", "50.000", "20.000", "0.50", "0.40", "(goal:", "1)"]
        );
    }
}
