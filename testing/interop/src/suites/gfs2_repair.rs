//! Damages populated file systems, and repairs copies with Lockstep's `fsck.gfs2` and with that of gfs2-utils 3.6.1.

mod command_line;
mod comparison;

use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use block::Device;
use fixtures::subprocess::{self, Finished};
use gfs2_images::{Disk, Recipe};

use crate::scenario::{self, Listed, Need, Selection};
use crate::uml::{KERNEL, Segment};
use comparison::Source;

const INSTALL_SCRIPT: &str = include_str!("gfs2_repair/install.sh");
const INSTALL_TIME_MAX: Duration = Duration::from_secs(600);
const REPAIR_TIME_MAX: Duration = Duration::from_secs(10);

/// For each kind of image.
const SEEDS: u64 = 300;
const QUICK_SEEDS: u64 = 10;

const NEEDS: &[Need] = &[
    Need::Root,
    Need::Path(KERNEL),
    Need::Path("/dev/net/tun"),
    Need::Program("mkfs.gfs2"),
    Need::Program("setfattr"),
    Need::Program("python3"),
];

/// Without a source, it compares the command lines.
struct Scenario(&'static str, Option<Source>);

impl Listed for Scenario {
    fn name(&self) -> &str {
        self.0
    }

    fn is_quick(&self) -> bool {
        true
    }

    fn needs(&self) -> &[Need] {
        NEEDS
    }
}

const fn ours(name: &'static str, recipe: Recipe) -> Scenario {
    Scenario(name, Some(Source::Lockstep(recipe)))
}

const SCENARIOS: &[Scenario] = &[
    Scenario("command-line", None),
    ours("blocks-4096", Recipe::PLAIN),
    ours("blocks-512", Recipe { block_bytes: 512, ..Recipe::PLAIN }),
    ours("two-journals", Recipe { block_bytes: 2048, journals: 2, ..Recipe::PLAIN }),
    ours("dirty-journal", Recipe { is_dirty: true, ..Recipe::PLAIN }),
    ours("full-disk", Recipe { is_full: true, ..Recipe::PLAIN }),
    Scenario("kernel-4096", Some(Source::Kernel("-b 4096 -o format=1801"))),
    Scenario("kernel-1024", Some(Source::Kernel("-b 1024"))),
];

pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    if selection.list || Need::All(NEEDS).missing().is_some() {
        return Ok(scenario::run_concurrently(SCENARIOS, selection, 1, |_| Ok(String::new())));
    }
    let original = Fsck::original()?;
    let segment = Segment::enter()?;
    let seeds: Range<u64> =
        selection.seeds.clone().unwrap_or(0..if selection.quick { QUICK_SEEDS } else { SEEDS });
    Ok(scenario::run_concurrently(SCENARIOS, selection, 2, |Scenario(name, source)| match source {
        Some(source) => comparison::run(name, *source, seeds.clone(), &original, &segment),
        None => command_line::compare(&original).map(|()| String::new()),
    }))
}

/// The start of a checker's command line.
pub struct Fsck(Vec<PathBuf>);

impl Fsck {
    pub fn of_lockstep(program: &Path) -> Self {
        Self(vec![program.to_owned(), "fsck.gfs2".into()])
    }

    /// Downloads gfs2-utils 3.6.1 unless it is there. Call it before entering a private network.
    pub fn original() -> anyhow::Result<Self> {
        let directory = crate::qemu::build_directory()?.join("gfs2-utils");
        fs::create_dir_all(&directory)?;
        let lock = File::open(&directory)?;
        let stamp = directory.join("installed-by");
        lock.lock()?;
        if !fs::read_to_string(&stamp).is_ok_and(|script| script == INSTALL_SCRIPT) {
            let finished = subprocess::finish(
                Command::new("sh").args(["-c", INSTALL_SCRIPT]).current_dir(&directory),
                INSTALL_TIME_MAX,
            )?;
            ensure!(finished.status == Some(0), "cannot install gfs2-utils 3.6.1:\n{}", finished.stderr);
            fs::write(stamp, INSTALL_SCRIPT)?;
        }
        Ok(Self(vec![directory.join("fsck.gfs2")]))
    }

    pub fn words(&self) -> &[PathBuf] {
        &self.0
    }

    /// Runs on a copy of `disk` in `image`, and returns the exit status unless it crashes or hangs.
    fn repair(&self, options: &str, disk: &Disk, image: &Path) -> anyhow::Result<Option<i32>> {
        // The original's search for a lost superblock crashes at the end of a smaller device.
        const SEARCHED_BYTES: u64 = 2049 << 20;
        for bytes in [disk.size_bytes(), SEARCHED_BYTES] {
            disk.save(image).and_then(|()| File::options().write(true).open(image)?.set_len(bytes))?;
            match self.run(options, image) {
                Ok(Finished { status: None, .. }) => {}
                finished => return Ok(finished.ok().and_then(|finished| finished.status)),
            }
        }
        Ok(None)
    }

    fn run(&self, options: &str, image: &Path) -> anyhow::Result<Finished> {
        let mut command = Command::new(&self.0[0]);
        subprocess::finish(
            command.args(&self.0[1..]).args(options.split_whitespace()).arg(image),
            REPAIR_TIME_MAX,
        )
    }
}
