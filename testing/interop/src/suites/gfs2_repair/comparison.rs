//! After Lockstep's repair the original must find nothing, the kernel must mount the disk, and no fewer files may be intact.

use std::fs::{self, File};
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use block::FileDevice;
use fixtures::subprocess::output;
use gfs2_images::{DISK_BYTES, Disk, GROUP_MIB, Image, Inventory, Recipe, Survivors, Targets};
use xxhash_rust::xxh64::xxh64;

use super::Fsck;
use crate::gfs2_fsck;
use crate::uml::{Emulator, MAILBOX, Machine, Segment};

/// How many repaired images the kernel gets at once.
const BATCH: usize = 25;
const GUEST_TIME_MAX: Duration = Duration::from_secs(100);

#[derive(Clone, Copy)]
pub enum Source {
    Lockstep(Recipe),
    /// The options of the original's mkfs.gfs2.
    Kernel(&'static str),
}

/// The exit status of both checkers for a format version that they do not know.
const UNKNOWN_FORMAT: Option<i32> = Some(16);

enum Outcome {
    Consistent,
    /// The damage has made the format version a plausible later one.
    RefusedByBoth,
}

#[derive(Default)]
struct Tally {
    refused: usize,
    /// The seeds whose damage Lockstep has reported.
    repaired: usize,
    /// The seeds after which the original still finds errors in its own repair.
    left_damaged: usize,
    /// The seeds after which Lockstep has more intact files.
    better: usize,
    /// The files that are not intact after Lockstep's repairs, and after the original's.
    lost: [usize; 2],
}

struct Comparison<'a> {
    original: &'a Fsck,
    guest: &'a Machine,
    image: Image,
    targets: Targets,
    files: Inventory,
    tally: Tally,
}

pub fn run(
    name: &str,
    source: Source,
    seeds: Range<u64>,
    original: &Fsck,
    segment: &Segment,
) -> anyhow::Result<String> {
    // The original syncs all file systems when it starts.
    let directory = tempfile::tempdir_in("/dev/shm")?;
    let unused_disk = directory.path().join("none");
    File::create(&unused_disk)?.set_len(1 << 20)?;
    let guest =
        Machine::boot(Emulator::UserModeLinux, segment, name, "10.0.0.2", directory.path(), &unused_disk)?;
    let image = match source {
        Source::Lockstep(recipe) => recipe.make()?,
        Source::Kernel(options) => fill_with_kernel(&guest, options)?,
    };
    let targets = Targets::of(&image.unmounted)?;
    let files = Inventory::of(&image.unmounted);
    let mut comparison =
        Comparison { original, guest: &guest, image, targets, files, tally: Tally::default() };
    comparison.image.unmounted.save(&directory.path().join("image"))?;
    let undamaged = Fsck::of_lockstep(&fixtures::program()).run("-n", &directory.path().join("image"))?;
    ensure!(undamaged.status == Some(0), "without damage: {undamaged:?}");
    let seeds = Vec::from_iter(seeds);
    let mut failures = Vec::new();
    for batch in seeds.chunks(BATCH) {
        let mut mountable = Vec::new();
        for seed in batch {
            let disk = comparison.image.disk.copy();
            let damage = comparison.targets.damage(&disk, xxh64(name.as_bytes(), *seed))?;
            match comparison.repair(&disk, *seed) {
                Ok(Outcome::RefusedByBoth) => continue,
                Ok(Outcome::Consistent) => {}
                Err(why) => {
                    // The kernel fills an image differently each time, so its seed does not bring the damage back.
                    let kept = std::env::temp_dir().join(format!("lockstep-gfs2-fsck-{name}-{seed}"));
                    disk.save(&kept)?;
                    failures.push(format!("{seed}, kept as {}: {damage:?}: {why:#}", kept.display()));
                }
            }
            mountable.push(*seed);
        }
        failures.extend(comparison.mount(&mountable)?);
    }
    let Tally { refused, repaired, left_damaged, better, lost: [ours, theirs] } = comparison.tally;
    let summary = format!(
        "{} images, {repaired} repaired, {refused} refused by both; {ours} files lost, by the original {theirs}; more are intact on {better}; \
         the original has left {left_damaged} damaged",
        seeds.len()
    );
    ensure!(failures.is_empty(), "{summary}\n{}", failures.join("\n"));
    Ok(summary)
}

fn fill_with_kernel(guest: &Machine, options: &str) -> anyhow::Result<Image> {
    let path = guest.shared_dir().join("image");
    File::create(&path)?.set_len(DISK_BYTES)?;
    output(
        Command::new("mkfs.gfs2")
            .args(format!("-O -q -p lock_nolock -J 8 -r {GROUP_MIB} {options}").split(' '))
            .arg(&path),
    )?;
    let filled = guest.finish(include_str!("populate.sh"), GUEST_TIME_MAX)?;
    ensure!(filled.status == Some(0), "{filled:?}");
    Ok(Disk::load(&path).map(|disk| Image { disk: disk.copy(), unmounted: disk })?)
}

impl Comparison<'_> {
    fn survivors(&self, image: &Path) -> anyhow::Result<Survivors> {
        Ok(self.files.survivors_in(&Inventory::of(&FileDevice::open(image, false)?)))
    }

    /// Leaves Lockstep's result in a file whose name is the seed.
    fn repair(&mut self, disk: &Disk, seed: u64) -> anyhow::Result<Outcome> {
        let [ours, theirs] =
            [seed.to_string(), "image".to_owned()].map(|name| self.guest.shared_dir().join(name));
        disk.save(&ours)?;
        let repair = Fsck::of_lockstep(&fixtures::program()).run("-y", &ours)?;
        if repair.status == UNKNOWN_FORMAT && self.original.repair("-y", disk, &theirs)? == UNKNOWN_FORMAT {
            ensure!(Disk::load(&ours)?.has_content_of(disk), "a refusal has changed the disk");
            fs::remove_file(ours)?;
            self.tally.refused += 1;
            return Ok(Outcome::RefusedByBoth);
        }
        ensure!(matches!(repair.status, Some(0 | 1)), "{repair:?}");
        let findings = Vec::from_iter(repair.stdout.lines().take(10)).join("\n");
        let judgment = self.original.run("-n", &ours)?;
        let complaints = gfs2_fsck::unexpected_lines(&judgment, &[]);
        ensure!(
            judgment.status == Some(0) && complaints.is_empty(),
            "the original finds {complaints:?} after\n{findings}"
        );
        self.tally.repaired += usize::from(repair.status == Some(1));
        let is_clean = self.original.repair("-y", disk, &theirs)? == Some(0)
            || self.original.run("-n", &theirs).is_ok_and(|finished| finished.status == Some(0));
        self.tally.left_damaged += usize::from(!is_clean);
        let kept = self.survivors(&ours)?;
        let reference = self.survivors(&theirs)?;
        let all = self.files.survivors_in(&self.files).intact;
        self.tally.lost =
            [self.tally.lost[0] + all - kept.intact, self.tally.lost[1] + all - reference.intact];
        self.tally.better += usize::from(kept.intact > reference.intact);
        ensure!(
            kept.intact >= reference.intact && kept.at_their_paths >= reference.at_their_paths,
            "{kept:?}, but after the original {reference:?}\n{findings}"
        );
        Ok(Outcome::Consistent)
    }

    /// Returns the kernel's failures, and removes the images.
    fn mount(&self, seeds: &[u64]) -> anyhow::Result<Vec<String>> {
        let images = String::from_iter(seeds.iter().map(|seed| format!(" {MAILBOX}/{seed}")));
        fs::write(self.guest.shared_dir().join("mount.py"), include_str!("mount.py"))?;
        // A process that hangs in the kernel never ends, so its last line is awaited instead.
        let script = format!(
            "python3 -S {MAILBOX}/mount.py{images} >/run/lines 2>&1 &\nuntil grep -qx done /run/lines; do sleep 1; done"
        );
        let lines =
            self.guest.finish(&format!(": >/run/lines\n{script}\ncat /run/lines"), GUEST_TIME_MAX)?.stdout;
        ensure!(!lines.contains("hangs"), "{lines}");
        seeds.iter().try_for_each(|seed| fs::remove_file(self.guest.shared_dir().join(seed.to_string())))?;
        Ok(lines.lines().filter(|line| *line != "done").map(str::to_owned).collect())
    }
}
