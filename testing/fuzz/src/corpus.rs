//! The checked-in inputs of each target.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

pub fn directory(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target)
}

/// Loads a target's checked-in inputs, sorted by file name.
pub fn load(target: &str) -> anyhow::Result<Vec<(PathBuf, Vec<u8>)>> {
    let directory = directory(target);
    let mut inputs = Vec::new();
    for entry in fs::read_dir(&directory).with_context(|| format!("no corpus in {}", directory.display()))? {
        let path = entry?.path();
        let bytes = fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
        inputs.push((path, bytes));
    }
    inputs.sort();
    anyhow::ensure!(!inputs.is_empty(), "the corpus in {} is empty", directory.display());
    Ok(inputs)
}
