//! Parses `disperse [N] [disperse-data N] [redundancy N]`, and derives the counts that were left out.

use gluster_api::{DATA_BRICKS_MAX, Geometry};

use crate::session::{Failure, usage_error};

/// The counts that `volume create` was given for a dispersed volume.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct DisperseOptions {
    /// `disperse` was given, with or without a count.
    has_keyword: bool,
    bricks: Option<u32>,
    data: Option<u32>,
    redundancy: Option<u32>,
}

fn refused<T>(text: impl Into<String>) -> Result<T, Failure> {
    Err(Failure::Usage(text.into()))
}

impl DisperseOptions {
    /// Reads the count after one of the three keywords, and returns the remaining words.
    ///
    /// # Errors
    /// If the keyword is repeated, or its count is invalid.
    pub fn read<'a>(&mut self, keyword: &str, words: &'a [&'a str]) -> Result<&'a [&'a str], Failure> {
        let is_repeated = match keyword {
            "disperse" => std::mem::replace(&mut self.has_keyword, true),
            "disperse-data" => self.data.is_some(),
            _ => self.redundancy.is_some(),
        };
        if is_repeated {
            return refused(format!("{keyword} option given twice"));
        }
        let (word, rest) = words.split_first().ok_or_else(usage_error)?;
        let count: Option<u32> = word.parse::<i32>().ok().map(|count| count.try_into().unwrap_or(0));
        match (keyword, count) {
            ("disperse", None) => return Ok(words),
            ("disperse", Some(3..)) => self.bricks = count,
            ("disperse", _) => return refused("disperse count must be greater than 2"),
            ("disperse-data", Some(2..=DATA_BRICKS_MAX)) => self.data = count,
            ("disperse-data", _) => {
                return refused(format!(
                    "disperse-data must be greater than 1 and less than equal to {DATA_BRICKS_MAX}"
                ));
            }
            (_, Some(1..)) => self.redundancy = count,
            _ => return refused("redundancy must be greater than 0"),
        }
        Ok(rest)
    }

    /// Completes the counts for a volume of `count` bricks. `confirm` asks the user a question.
    ///
    /// # Errors
    /// If the counts contradict each other or the bricks, or the user declines.
    pub fn geometry(
        self,
        count: u32,
        confirm: impl Fn(&str) -> Result<(), Failure>,
    ) -> Result<Geometry, Failure> {
        let confirm = |question: &str| confirm(question).map_err(|_| usage_error());
        let (bricks, given) = match (self.bricks, self.data, self.redundancy) {
            (Some(bricks), Some(data), Some(redundancy)) if bricks != data + redundancy => {
                return refused(format!(
                    "Disperse count({bricks}) should be equal to sum of disperse-data count({data}) and redundancy \
                     count({redundancy})"
                ));
            }
            (_, Some(data), Some(redundancy)) => (data + redundancy, Some(redundancy)),
            (Some(bricks), Some(data), None) => (bricks, Some(bricks.saturating_sub(data))),
            (None, Some(data), None) if count >= 2 * data => {
                return refused("Please provide redundancy count along with disperse-data count");
            }
            (None, Some(data), None) => {
                confirm(&format!(
                    "Redundancy for this configuration is {}. Do you want to create the volume with this value ?",
                    i64::from(count) - i64::from(data)
                ))?;
                (count, Some(count.saturating_sub(data)))
            }
            (None, None, _) if count < 3 => return refused("number of bricks must be greater than 2"),
            (bricks, None, redundancy) => (bricks.unwrap_or(count), redundancy),
        };
        let redundancy_count = given.map_or_else(|| choose_redundancy(bricks, confirm), Ok)?;
        let geometry = Geometry::Dispersed { disperse_count: bricks, redundancy_count };
        geometry.check().or_else(|refusal| refused(refusal.0))?;
        if given.is_some() && !(bricks - redundancy_count).is_power_of_two() {
            confirm("This configuration is not optimal on most workloads. Do you want to use it ?")?;
        }
        if !count.is_multiple_of(bricks) {
            return refused("number of bricks is not a multiple of disperse count");
        }
        Ok(geometry)
    }
}

/// Chooses the redundancy that makes the number of data bricks, and so the stripe size, a power of two.
fn choose_redundancy(bricks: u32, confirm: impl Fn(&str) -> Result<(), Failure>) -> Result<u32, Failure> {
    let redundancy = bricks - (1 << (bricks - 1).ilog2());
    if 2 * redundancy >= bricks {
        confirm(
            "There isn't an optimal redundancy value for this configuration. Do you want to create the volume with \
             redundancy 1 ?",
        )?;
        return Ok(1);
    }
    if redundancy > 1 {
        confirm(&format!(
            "The optimal redundancy for this configuration is {redundancy}. Do you want to create the volume with this \
             value ?"
        ))?;
    }
    Ok(redundancy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_redundancy_leaves_a_power_of_two() {
        let chosen =
            [3, 4, 5, 6, 7, 8, 11, 16, 20].map(|bricks| choose_redundancy(bricks, |_| Ok(())).unwrap());
        assert_eq!(chosen, [1, 1, 1, 2, 3, 1, 3, 1, 4]);
    }
}
