//! Compares `gfs2_grow` and `gfs2_jadd` of gfs2-utils on a kernel mount with Lockstep's on its own mount.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::path::Path;

use anyhow::ensure;
use block::FileDevice;
use gfs2_reader::{ReadError, Reader};

use super::stage::{Implementation, STATFS_SCRIPT, Stage};

/// Returns shell code that defines a function `name`, which runs that GFS2 tool from gfs2-utils or from
/// Lockstep, as `maker` selects. To make their outputs comparable, it hides the loop device's number and
/// prints errors last.
fn program(maker: Implementation, name: &str) -> String {
    let program = if maker == Implementation::Kernel { "command " } else { "$lockstep " };
    format!(
        "{name}() {{ {program}{name} \"$@\" 2>$shelf/wrong | sed s/loop[0-9]*/loop/; cat $shelf/wrong; }}"
    )
}

fn larger(stage: &Stage, mib: u64) -> anyhow::Result<()> {
    Ok(OpenOptions::new().write(true).open(stage.disk())?.set_len(mib << 20)?)
}

/// Returns the blocks in which a GFS2 image grown by gfs2-utils may differ from one grown by Lockstep: the
/// journal, the free block counters, and `rindex`, which upstream unstuffs even if it still fits.
fn may_differ(disk: &Path) -> Result<BTreeSet<u64>, ReadError> {
    let device = FileDevice::open(disk, false).map_err(|why| ReadError::NotFound(why.to_string()))?;
    let reader = Reader::new(&device)?;
    let journal = reader.system_file("jindex/journal0")?;
    let mut blocks: BTreeSet<u64> =
        reader.content_blocks(&journal)?.into_iter().map(|(_, block)| block).collect();
    blocks.insert(reader.system_file("statfs")?.addr);
    let index = reader.system_file("rindex")?;
    let content = reader.map(&index, 0)?;
    blocks.extend([Some(index.addr), content].into_iter().flatten());
    let groups = reader.resource_groups(&index)?.into_iter();
    for group in groups.filter(|group| content.is_some_and(|block| group.contains(block))) {
        let part = content.map_or(0, |block| group.position(block, &reader.geometry).0);
        blocks.extend([group.addr.get(), group.addr.get() + u64::from(part)]);
    }
    Ok(blocks)
}

/// Tests that gfs2-utils on a kernel mount and Lockstep print the same output and write the same blocks when
/// growing a file system, and that each can use the space that the other added.
pub fn grown_alike(stage: &mut Stage) -> anyhow::Result<()> {
    stage.make(96, "-J 8")?;
    larger(stage, 400)?;
    let small = stage.shelf().join("small.img");
    fs::copy(stage.disk(), &small)?;
    let mut grown = Vec::new();
    for maker in Implementation::ALL {
        fs::copy(&small, stage.disk())?;
        let grow = program(maker, "gfs2_grow");
        // Free block counts are not compared, because upstream allocates one more block for `rindex`.
        let script = format!("{grow}\ngfs2_grow -T $top\ngfs2_grow $top\ngfs2_grow $top\ngfs2_grow -q $top");
        let output = stage.mounted(maker, "noatime", &script)?;
        stage.check()?;
        let image = stage.shelf().join(format!("grown-{}.img", grown.len()));
        fs::copy(stage.disk(), &image)?;
        let other =
            if maker == Implementation::Kernel { Implementation::Ours } else { Implementation::Kernel };
        stage.mounted(other, "rw", "fallocate -l 300M $top/large; echo more >$top/more")?;
        stage.check()?;
        grown.push((output, image));
    }
    let [(theirs, their_image), (ours, our_image)] = &grown[..] else {
        anyhow::bail!("expected one image per implementation")
    };
    ensure!(theirs == ours, "the original says\n{theirs}\nand ours\n{ours}");
    let theirs = fs::read(their_image)?;
    let ours = fs::read(our_image)?;
    let differs =
        theirs.chunks(4096).zip(ours.chunks(4096)).zip(0_u64..).filter(|((one, other), _)| one != other);
    let known = may_differ(their_image)?;
    let unknown: Vec<u64> = differs.map(|(_, block)| block).filter(|block| !known.contains(block)).collect();
    ensure!(unknown.is_empty(), "these blocks are not the same: {unknown:?}");
    Ok(())
}

/// Tests that journals added by either the kernel's GFS2 or Lockstep can be mounted by both.
pub fn journals_added(stage: &mut Stage) -> anyhow::Result<()> {
    let mut output = Vec::new();
    for maker in Implementation::ALL {
        stage.make(400, "-J 8")?;
        let jadd = program(maker, "gfs2_jadd");
        let lines = "gfs2_jadd -j 2 -J 32 $top\ngfs2_jadd -j 9 $top\ngfs2_jadd -q -J 40 -c 2 $top\ngfs2_jadd -J 32 $top";
        output.push(stage.mounted(maker, "rw", &format!("{jadd}\n{lines}\n{STATFS_SCRIPT}"))?);
        stage.check()?;
        for (turn, user) in
            [Implementation::Kernel, Implementation::Ours, Implementation::Kernel].into_iter().enumerate()
        {
            let script = format!("tree churn $top --seed 51 --from {turn}");
            stage.mounted(user, &format!("hostdata=jid={}", turn + 1), &script)?;
            stage.check()?;
        }
    }
    ensure!(output[0] == output[1], "the original says\n{}\nand ours\n{}", output[0], output[1]);
    Ok(())
}
