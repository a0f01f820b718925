//! Bounds the attempts of an operation on a name whose file other clients keep replacing.

use gluster_format::Gfid;

use super::lookup::ATTEMPTS_MAX;

/// The most attempts that may be lost to other clients' changes. Each of those has succeeded, so the volume makes
/// progress.
const RACES_MAX: usize = 4096;

#[derive(Default)]
pub(crate) struct Retries {
    target: Option<Gfid>,
    races: usize,
    /// The consecutive attempts that found the same target.
    repeats: usize,
}

impl Retries {
    /// Whether to try again, given the inode that the last attempt found under the name.
    pub fn allows_another(&mut self, target: Option<Gfid>) -> bool {
        if std::mem::replace(&mut self.target, target) == target {
            self.repeats += 1;
        } else {
            self.races += 1;
            self.repeats = 1;
        }
        self.repeats <= ATTEMPTS_MAX && self.races <= RACES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_races_have_a_higher_limit_than_attempts_without_a_cause() {
        let attempts = |target: fn(usize) -> u8| {
            let mut retries = Retries::default();
            (0..).take_while(|attempt| retries.allows_another(Some([target(*attempt); 16]))).count()
        };
        assert_eq!(attempts(|_| 1), ATTEMPTS_MAX);
        assert_eq!(attempts(|attempt| attempt as u8), RACES_MAX);
    }
}
