//! Comparisons of upstream and Lockstep, measured in alternating deployments.

use serde::Serialize;

/// One row of the GlusterFS benchmark's table: a workload, and its results for upstream, Lockstep and the
/// baselines.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Comparison {
    /// The workload's label in the benchmark report.
    pub what: &'static str,
    /// The kind of volume.
    pub volume: String,
    pub unit: &'static str,
    /// Whether higher values are better.
    pub is_rate: bool,
    /// The target ratio of Lockstep's result to upstream's best.
    pub goal: f64,
    /// The benchmark results of upstream GlusterFS, one for each time that it was deployed.
    pub original: Vec<f64>,
    /// Lockstep's benchmark results, one for each time that it was deployed.
    pub ours: Vec<f64>,
    /// The workload's benchmark results on a local disk, as a baseline. Empty if that was not measured.
    pub disk: Vec<f64>,
    /// The results on an in-memory FUSE file system, which show FUSE's own overhead.
    pub floor: Vec<f64>,
}

impl Comparison {
    /// Sorts benchmark results from best to worst: descending for a rate, and otherwise ascending.
    fn sorted(&self, values: &[f64]) -> Vec<f64> {
        let mut values = values.to_vec();
        values.sort_by(f64::total_cmp);
        if self.is_rate {
            values.reverse();
        }
        values
    }

    /// Returns how many times better `value` is than `other`.
    fn ratio(&self, value: f64, other: f64) -> f64 {
        if self.is_rate { value / other } else { other / value }
    }
}

/// The header line of the comparison table.
pub const HEADER: &str = "                                          disk      FUSE  original    (best)      ours          times as good, as the best";

impl std::fmt::Display for Comparison {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let original = self.sorted(&self.original);
        let ours = self.sorted(&self.ours);
        let median = |values: &[f64]| values.get(values.len() / 2).copied().unwrap_or(f64::NAN);
        let best = original.first().copied().unwrap_or(f64::NAN);
        let theirs = median(&original);
        let ours = median(&ours);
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
    use super::Comparison;

    #[test]
    fn less_time_and_more_speed_are_better() {
        let row = |is_rate, original: [f64; 3]| Comparison {
            what: "",
            unit: "",
            is_rate,
            goal: 1.0,
            original: original.into(),
            ours: vec![20.0, 10.0, 90.0],
            ..Comparison::default()
        };
        let words =
            |row: Comparison| row.to_string().split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(
            words(row(false, [40.0, 30.0, 50.0])),
            ["40.000", "30.000", "20.000", "2.00", "1.50", "(goal:", "1)"]
        );
        assert_eq!(
            words(row(true, [40.0, 30.0, 50.0])),
            ["40.000", "50.000", "20.000", "0.50", "0.40", "(goal:", "1)"]
        );
    }
}
