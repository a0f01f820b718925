//! Loads the checked-in corpus, and saves failing and coverage-increasing inputs.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

/// Loads a target's checked-in inputs, sorted by file name.
pub fn load(target: &str) -> anyhow::Result<Vec<(PathBuf, Vec<u8>)>> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target);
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

/// Saves a failing input outside the corpus, and returns its path. Add it to the corpus once the bug is
/// fixed.
pub fn save_failure(target: &str, input: &[u8]) -> anyhow::Result<PathBuf> {
    write(&output_directory(target), input)
}

/// Saves an input that reached new coverage, for the next fuzzing run.
pub fn save_interesting(target: &str, input: &[u8]) -> anyhow::Result<PathBuf> {
    write(&output_directory(target).join("new"), input)
}

/// Removes and returns the inputs saved by `save_interesting`, shortest first. The caller saves again those
/// that still add coverage.
pub fn take_interesting(target: &str) -> anyhow::Result<Vec<Vec<u8>>> {
    let directory = output_directory(target).join("new");
    let Ok(entries) = fs::read_dir(&directory) else { return Ok(Vec::new()) };
    let mut inputs = Vec::new();
    for entry in entries {
        let path = entry?.path();
        inputs.push(fs::read(&path).with_context(|| format!("reading {}", path.display()))?);
        fs::remove_file(&path).with_context(|| format!("removing {}", path.display()))?;
    }
    inputs.sort_by_key(|input| (input.len(), input.clone()));
    Ok(inputs)
}

fn output_directory(target: &str) -> PathBuf {
    std::env::temp_dir().join("lockstep-fuzz").join(target)
}

fn write(directory: &Path, input: &[u8]) -> anyhow::Result<PathBuf> {
    fs::create_dir_all(directory).with_context(|| format!("making {}", directory.display()))?;
    // Name the file by its FNV-1a hash, so that equal inputs share a file.
    let hash = input.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    });
    let path = directory.join(format!("{hash:016x}"));
    fs::write(&path, input).with_context(|| format!("writing {}", path.display()))?;
    Ok(path)
}
