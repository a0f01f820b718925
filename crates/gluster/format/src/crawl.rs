//! Commands to the self-heal daemon, and the crawl statistics that it returns (`afr_xl_op`).

use serde::{Deserialize, Serialize};

use crate::dict::{Dict, Value};

/// A command to the self-heal daemon: the value of `xl-op` (`gf_xl_afr_op_t`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum HealOp {
    /// Heal the inodes listed in the bricks' indices.
    Index = 1,
    /// Crawl the whole volume and heal every file.
    Full = 2,
    /// Report the statistics of recent crawls.
    Statistics = 7,
}

impl HealOp {
    /// Reads `xl-op` from a request. Returns `None` if it is missing or unsupported.
    pub fn of(input: &Dict<'_>) -> Option<Self> {
        [Self::Index, Self::Full, Self::Statistics]
            .into_iter()
            .find(|op| input.number("xl-op") == Some(*op as i64))
    }
}

/// Statistics of one self-heal crawl of a brick (`crawl_event_t`).
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct CrawlEvent {
    /// The type of the self-heal crawl: `INDEX` (only the inodes in the heal index) or `FULL` (the whole
    /// brick).
    pub kind: String,
    /// Start time in ctime(3) format, including the newline.
    pub start: String,
    /// End time in ctime(3) format; `None` while the crawl is running.
    pub end: Option<String>,
    /// Number of inodes that the crawl healed.
    pub healed: u64,
    /// Number of inodes found in split-brain.
    pub split: u64,
    /// Number of inodes whose heal failed for a reason other than split-brain.
    pub failed: u64,
}

fn key(field: &str, (set, member): (usize, usize), number: usize) -> Vec<u8> {
    format!("statistics_{field}-{set}-{member}-{number}").into_bytes()
}

impl CrawlEvent {
    /// Adds a brick's crawls to a reply. `brick` is the index of the replica set and the brick's index within
    /// it.
    pub fn write_all(crawls: &[Self], brick: (usize, usize), to: &mut Dict<'_>) {
        for (number, crawl) in crawls.iter().enumerate() {
            for (field, value) in [
                ("crawl_type", Value::text(&crawl.kind)),
                ("strt_time", Value::text(&crawl.start)),
                ("end_time", Value::text(crawl.end.as_deref().unwrap_or_default())),
                ("inprogress", Value::Int(crawl.end.is_none().into())),
                ("healed_cnt", Value::Uint(crawl.healed)),
                ("sb_cnt", Value::Uint(crawl.split)),
                ("heal_failed_cnt", Value::Uint(crawl.failed)),
            ] {
                to.push(key(field, brick, number), value);
            }
        }
        to.push(
            format!("statistics-{}-{}-count", brick.0, brick.1).into_bytes(),
            Value::Uint(crawls.len() as u64),
        );
    }

    /// Reads the crawls that [`Self::write_all`] stored for `brick`.
    pub fn read_all(from: &Dict<'_>, brick: (usize, usize)) -> Vec<Self> {
        let read = |number| {
            let text =
                |field| Some(String::from_utf8_lossy(from.text(key(field, brick, number))?).into_owned());
            let count = |field| from.number(key(field, brick, number)).map(|count| count as u64);
            Some(Self {
                kind: text("crawl_type")?,
                start: text("strt_time")?,
                end: text("end_time").filter(|_| count("inprogress") != Some(1)),
                healed: count("healed_cnt")?,
                split: count("sb_cnt")?,
                failed: count("heal_failed_cnt")?,
            })
        };
        (0..).map_while(read).collect()
    }
}
