//! The random choices of one seed.

pub struct Random(fastrand::Rng);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(fastrand::Rng::with_seed(seed))
    }

    pub fn chance(&mut self, percent: u32) -> bool {
        self.0.u32(0..100) < percent
    }

    /// Both bounds are included.
    pub fn between(&mut self, low: usize, high: usize) -> usize {
        self.0.u32(low as u32..=high as u32) as usize
    }

    /// One of `choices`, which must not be empty.
    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.between(0, choices.len() - 1)].clone()
    }

    pub fn any<T: Clone>(&mut self, choices: &[T]) -> Option<T> {
        (!choices.is_empty()).then(|| self.pick(choices))
    }

    pub fn weighted<T: Copy>(&mut self, choices: &[(usize, T)]) -> T {
        let expanded: Vec<T> =
            choices.iter().flat_map(|(weight, choice)| std::iter::repeat_n(*choice, *weight)).collect();
        self.pick(&expanded)
    }

    pub fn shuffled<T: Clone>(&mut self, items: &[T]) -> Vec<T> {
        let mut shuffled = items.to_vec();
        for last in (1..shuffled.len()).rev() {
            shuffled.swap(last, self.between(0, last));
        }
        shuffled
    }

    /// Draws from a table of settings: each has a name, a chance in percent, and its possible values.
    pub fn settings(&mut self, table: &[Setting]) -> Vec<(&'static str, &'static str)> {
        let mut drawn: Vec<(&str, &str)> = Vec::new();
        for (name, percent, values) in table {
            if self.chance(*percent) {
                drawn.push((name, self.pick(values)));
            }
        }
        drawn
    }
}

pub type Setting = (&'static str, u32, &'static [&'static str]);
