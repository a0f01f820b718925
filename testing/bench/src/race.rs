//! The results of several contenders on one workload.

use serde::Serialize;

/// One workload's results for each benchmarked implementation, with the target ratios.
#[derive(Clone, Debug, Serialize)]
pub struct Race {
    /// The workload's label in the benchmark report.
    pub what: String,
    pub unit: &'static str,
    /// Whether the benchmark workload measures a rate, so that higher values are better.
    pub is_rate: bool,
    /// The name of each benchmarked implementation, and its result in each round. The first is Lockstep.
    pub entrants: Vec<(&'static str, Vec<f64>)>,
    /// The target ratios of Lockstep's result to the results of other benchmarked implementations, by their
    /// names.
    pub goals: &'static [(&'static str, f64)],
}

impl Race {
    /// Returns the number of benchmark rounds that have results for this workload.
    pub fn rounds(&self) -> usize {
        self.entrants.iter().map(|(_, values)| values.len()).max().unwrap_or(0)
    }

    fn median(&self, name: &str) -> f64 {
        let found = self.entrants.iter().find(|(entrant, _)| *entrant == name);
        let mut sorted = found.map_or(Vec::new(), |(_, values)| values.clone());
        sorted.sort_by(f64::total_cmp);
        sorted.get(sorted.len() / 2).copied().unwrap_or(f64::NAN)
    }

    /// Returns how many times better Lockstep's median is than that of the benchmarked implementation `name`.
    pub fn ratio(&self, name: &str) -> f64 {
        self.entrants.first().map_or(f64::NAN, |(ours, _)| self.ratio_of(ours, name))
    }

    /// Returns how many times better the median of `one` is than that of `other`.
    pub fn ratio_of(&self, one: &str, other: &str) -> f64 {
        let one = self.median(one);
        let other = self.median(other);
        if self.is_rate { one / other } else { other / one }
    }
}

impl std::fmt::Display for Race {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}, {}:", self.what, self.unit)?;
        for (name, _) in &self.entrants {
            let median = self.median(name);
            let decimals = if median < 100.0 { 2 } else { 0 };
            write!(f, " {name} {median:.decimals$};")?;
        }
        for (name, goal) in self.goals {
            write!(f, " {:.2} times {name} (goal: {goal})", self.ratio(name))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Race;

    #[test]
    fn ours_is_held_against_the_goals() {
        let mut race = Race {
            what: "work".into(),
            unit: "s",
            is_rate: false,
            entrants: vec![("ours", vec![2.0, 9.0, 1.0]), ("other", vec![4.0, 4.0, 4.0])],
            goals: &[("other", 1.5)],
        };
        assert_eq!(race.to_string(), "work, s: ours 2.00; other 4.00; 2.00 times other (goal: 1.5)");
        race.is_rate = true;
        assert!(race.to_string().contains("0.50 times other"));
    }
}
