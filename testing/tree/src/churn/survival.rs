//! Checks the state of a tree after a power cut against the workload's history.

use anyhow::{Context, bail};

use super::History;
use super::operation::Operation;
use crate::manifest::{Comparison, Manifest};

/// The file properties that depend on file data. After a power cut they can disagree with the other metadata,
/// because data reaches the disk independently of the journal.
const OF_CONTENT: &[&str] = &["content", "size", "mtime"];

/// Checks the tree `found` after a power cut during the random workload for `seed`. Apart from file data, it
/// must match the model at some point between operation `stable`, which was durable, and the next sync. Every
/// file unchanged in that interval must be intact.
pub fn check_survival(found: &Manifest, seed: u64, stable: u64) -> anyhow::Result<()> {
    let mut history = History::new(seed);
    history.advance_to(stable);
    let mut moments = vec![history.manifest()];
    while history.next().operation != Operation::Sync {
        moments.push(history.manifest());
    }
    let names = ["expected", "found"];
    let of_names = Comparison { names, ignored: OF_CONTENT };
    let nearest = moments.iter().map(|moment| of_names.differences(moment, found)).min_by_key(Vec::len);
    let differences = nearest.context("there is one moment at least")?;
    if !differences.is_empty() {
        bail!(
            "seed {seed}: the tree matches no step from {stable} on; differences from the closest:\n{}",
            differences.join("\n")
        );
    }
    let lasting = moments[0].common_with(&moments[1..]);
    Comparison { names, ignored: &[] }
        .check(&lasting, &found.only(&lasting))
        .with_context(|| format!("seed {seed}: what was stable at step {stable}"))
}
