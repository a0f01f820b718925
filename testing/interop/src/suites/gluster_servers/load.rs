//! A concurrent workload in which each thread checks its files against a model.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::Path;

use anyhow::{Context, ensure};
use rustix::fs::FlockOperation;

const THREADS: u64 = 32;
const STEPS: u64 = 60;

/// The maximum number of files that each thread of the test workload uses.
const FILES: u64 = 8;

/// The size limit of one random write of the test workload, in bytes.
const WRITTEN_MAX: u64 = 40_000;

/// Creates, writes, reads, renames and removes files in shared directories from many threads, and increments
/// a shared counter under flock(2).
pub fn mixed(root: &Path) -> anyhow::Result<()> {
    let directories = ["north", "south"].map(|name| root.join(name));
    directories.iter().try_for_each(fs::create_dir)?;
    let counter = root.join("counter");
    fs::write(&counter, "0")?;
    let counted = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS)
            .map(|number| {
                let directories = &directories;
                let counter = &counter;
                scope.spawn(move || {
                    run_thread(number, directories, counter).with_context(|| format!("thread {number}"))
                })
            })
            .collect();
        threads.into_iter().map(|thread| thread.join().expect("no panic")).sum::<anyhow::Result<u64>>()
    })?;
    let found: u64 = fs::read_to_string(&counter)?.trim().parse()?;
    ensure!(found == counted, "the counter was incremented {counted} times under a lock, but reads {found}");
    Ok(())
}

/// Runs one workload thread's random file operations, and returns how often the thread incremented the shared
/// counter file.
fn run_thread(thread: u64, directories: &[std::path::PathBuf; 2], counter: &Path) -> anyhow::Result<u64> {
    let mut dice = fastrand::Rng::with_seed(thread);
    let mut known: BTreeMap<u64, (usize, Vec<u8>)> = BTreeMap::new();
    let mut counted = 0;
    let path = |directory: usize, file: u64| directories[directory].join(format!("{thread}-{file}"));
    for step in 0..STEPS {
        let file = dice.u64(..FILES);
        let what = dice.u64(..10);
        match known.get_mut(&file) {
            None => {
                let directory = dice.usize(..2);
                let content = vec![step as u8; dice.u64(..WRITTEN_MAX) as usize];
                File::create_new(path(directory, file))?.write_all(&content)?;
                known.insert(file, (directory, content));
            }
            Some((directory, content)) if what < 4 => {
                let at = dice.usize(..=content.len());
                let new = vec![step as u8 ^ 0x80; dice.u64(..WRITTEN_MAX / 4) as usize];
                let mut open = OpenOptions::new().write(true).open(path(*directory, file))?;
                open.seek(SeekFrom::Start(at as u64))?;
                open.write_all(&new)?;
                content.resize(content.len().max(at + new.len()), 0);
                content[at..at + new.len()].copy_from_slice(&new);
            }
            Some((directory, content)) if what < 7 => {
                let found = fs::read(path(*directory, file))?;
                ensure!(found == *content, "file {file} has the wrong content after step {step}");
            }
            Some((directory, _)) if what < 9 => {
                let other = 1 - *directory;
                fs::rename(path(*directory, file), path(other, file))?;
                *directory = other;
            }
            Some((directory, _)) => {
                fs::remove_file(path(*directory, file))?;
                known.remove(&file);
            }
        }
        if dice.u64(..8) == 0 {
            increment(counter)?;
            counted += 1;
        }
    }
    for (file, (directory, content)) in &known {
        ensure!(
            fs::read(path(*directory, *file))? == *content,
            "file {file} has the wrong content at the end"
        );
    }
    Ok(counted)
}

fn increment(path: &Path) -> anyhow::Result<()> {
    let mut file = OpenOptions::new().read(true).write(true).open(path)?;
    rustix::fs::flock(&file, FlockOperation::LockExclusive)?;
    let mut text = String::new();
    file.read_to_string(&mut text)?;
    let next = text.trim().parse::<u64>().with_context(|| format!("`{text}` is not a number"))? + 1;
    file.seek(SeekFrom::Start(0))?;
    file.write_all(next.to_string().as_bytes())?;
    Ok(())
}
