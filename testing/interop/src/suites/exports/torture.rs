//! The SMB2 tests of smbtorture, on the example's share. GlusterFS's own servers and mount are the reference.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use anyhow::{anyhow, ensure};

use super::site::{CLIENT, Site, Storage};
use super::smb;

/// These require that an empty file has no blocks. GFS2, the kernel's too, counts its inode and its extended attributes.
const NEVER_ON_GFS2: [&str; 4] = [
    "durable-open/delete_on_close1",
    "durable-open/file-position",
    "multichannel/leases.test1",
    "multichannel/oplocks.test1",
];

/// The tests that have passed, and the number of those that have failed or were skipped.
struct Results {
    passed: BTreeSet<String>,
    others: usize,
}

fn run(name: &str, storage: Storage, image: &str) -> anyhow::Result<Results> {
    let site = Site::new(name, storage)?;
    let _cloud = site.lab().cloud();
    smb::start(&site, storage, image)?;
    let mut results = Results { passed: BTreeSet::new(), others: 0 };
    for group in site.run(CLIENT, "torture_groups")?.lines() {
        site.run("alpha", "empty_share")?;
        for line in site.run(CLIENT, &format!("torture {group}"))?.lines() {
            match line.strip_prefix("success: ") {
                Some(test) => drop(results.passed.insert(format!("{group}/{test}"))),
                None => results.others += 1,
            }
        }
    }
    Ok(results)
}

pub fn compare(storage: Storage) -> anyhow::Result<String> {
    static REFERENCE: OnceLock<anyhow::Result<Results>> = OnceLock::new();
    // The tests mostly wait, so both sides run at once.
    let (ours, theirs) = std::thread::scope(|scope| {
        let theirs = scope.spawn(|| REFERENCE.get_or_init(|| run("theirs", Storage::Volume, "Originals")));
        (run("ours", storage, "This system"), theirs.join())
    });
    let theirs = theirs.map_err(|_| anyhow!("the run on GlusterFS panicked"))?;
    let ours = ours?;
    let theirs = theirs.as_ref().map_err(|error| anyhow!("on GlusterFS: {error:#}"))?;
    let counts = format!(
        "{} tests pass and {} do not; on GlusterFS {} and {}",
        ours.passed.len(),
        ours.others,
        theirs.passed.len(),
        theirs.others
    );
    ensure!(theirs.passed.len() > theirs.others, "the reference is broken: {counts}");
    let mut missing = Vec::from_iter(theirs.passed.difference(&ours.passed).map(String::as_str));
    missing.retain(|test| storage != Storage::Gfs2 || !NEVER_ON_GFS2.contains(test));
    ensure!(missing.is_empty(), "{counts}. These pass only on GlusterFS:\n{}", missing.join("\n"));
    Ok(counts)
}
