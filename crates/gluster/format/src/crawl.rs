//! Orders to a self-heal daemon, and its record of crawls (`afr_xl_op`).

use serde::{Deserialize, Serialize};

use crate::dict::{Dict, Value};

/// `gf_xl_afr_op_t`, the value of `xl-op`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum HealOp {
    /// Heal what is in the bricks' indices.
    Index = 1,
    /// Look at every file.
    Full = 2,
    /// Report the last crawls.
    Statistics = 7,
}

impl HealOp {
    /// The order in a request's dictionary.
    pub fn of(input: &Dict<'_>) -> Option<Self> {
        [Self::Index, Self::Full, Self::Statistics]
            .into_iter()
            .find(|op| input.number("xl-op") == Some(*op as i64))
    }
}

/// One pass over a brick (`crawl_event_t`).
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Crawl {
    /// `INDEX` or `FULL`.
    pub kind: String,
    /// As ctime(3) writes it, with the newline.
    pub start: String,
    /// The same; none while it runs.
    pub end: Option<String>,
    /// Inodes that were healed.
    pub healed: u64,
    /// Inodes in split brain.
    pub split: u64,
    /// Inodes that could not be healed for other reasons.
    pub failed: u64,
}

fn key(field: &str, (set, member): (usize, usize), number: usize) -> Vec<u8> {
    format!("statistics_{field}-{set}-{member}-{number}").into_bytes()
}

impl Crawl {
    /// Adds the crawls of a brick, given as replica set and place in it.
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

    /// The reverse.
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
