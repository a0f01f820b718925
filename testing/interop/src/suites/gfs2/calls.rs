//! What the kernel does for its own GFS2, and leaves to the daemon of a FUSE file system. The same checks run on both.

use std::fs;

use anyhow::ensure;

use super::stage::{Implementation, Stage};

/// A Python program that takes a directory and the names of checks.
pub const CHECKS: &str = include_str!("calls.py");

const PYTHON: &str = "DISK=$disk python3 $shelf/calls.py $top";

fn prepare(stage: &Stage) -> anyhow::Result<()> {
    stage.make(64, "-J 8 -c 1")?;
    Ok(fs::write(stage.shelf().join("calls.py"), CHECKS)?)
}

fn run(stage: &mut Stage, implementation: Implementation, options: &str, script: &str) -> anyhow::Result<()> {
    prepare(stage)?;
    stage.mounted(implementation, options, script)?;
    stage.check()
}

/// Runs the space-separated `checks` on both implementations.
pub fn on_both(stage: &mut Stage, checks: &str) -> anyhow::Result<()> {
    Implementation::ALL.into_iter().try_for_each(|one| run(stage, one, "rw", &format!("{PYTHON} {checks}")))
}

/// The GFS2 of Linux 6.1 keeps the bits after truncate(2) and fallocate(2), unlike other file systems.
pub fn set_id_bits(stage: &mut Stage) -> anyhow::Result<()> {
    on_both(stage, "set_id_after_writes")?;
    run(stage, Implementation::Ours, "rw", &format!("{PYTHON} set_id_after_resizing"))
}

/// The disks of User Mode Linux cannot discard, so the kernel's GFS2 refuses every range.
pub fn trim_ranges(stage: &mut Stage) -> anyhow::Result<()> {
    run(stage, Implementation::Ours, "rw", &format!("{PYTHON} trim_ranges"))
}

pub fn full_quota(stage: &mut Stage) -> anyhow::Result<()> {
    let script = format!("$lockstep gfs2 quota limit $top --user 4001 10M\n{PYTHON} full_quota");
    run(stage, Implementation::Ours, "quota=on", &script)
}

pub fn mapping_across_restart(stage: &mut Stage) -> anyhow::Result<()> {
    let restart = "kill -KILL \\$(pgrep -f '[m]ount.gfs2 --worker')";
    run(stage, Implementation::Ours, "rw", &format!("RESTART=\"{restart}\" {PYTHON} mapping_across_restart"))
}

pub fn file_handles(stage: &mut Stage) -> anyhow::Result<()> {
    let script = format!("{PYTHON} save_handles\ndetach\nattach\n{PYTHON} open_handles");
    Implementation::ALL.into_iter().try_for_each(|one| run(stage, one, "rw", &script))
}

/// Only a commit brings the data of a small file to the disk, because it lies in the dinode.
pub fn synchronous_flag(stage: &mut Stage) -> anyhow::Result<()> {
    let script = "touch $top/file; chattr +S $top/file; sync $top/file
        echo synchronous-text >>$top/file
        grep -qF synchronous-text $disk";
    Implementation::ALL.into_iter().try_for_each(|one| run(stage, one, "rw", script))
}

/// Two mounts of one device show the same files, and either may end first.
pub fn second_mount(stage: &mut Stage) -> anyhow::Result<()> {
    let script = r#"set -e
        device=$(losetup --find --show $disk)
        mkdir -p /run/again
        for first in $top /run/again; do
            mount $internal -t gfs2 $device $top & one=$!
            mount $internal -t gfs2 -o nosuid $device /run/again
            wait $one
            if mount $internal -t gfs2 $device $top 2>/dev/null; then false; fi
            echo $first >$top/file
            test $(cat /run/again/file) = $first
            umount $first
            last=$(findmnt --noheadings --output target $device)
            echo more >>$last/file
            umount $last
        done
        losetup --detach $device
        released"#;
    for implementation in Implementation::ALL {
        prepare(stage)?;
        stage.run(implementation, script)?;
        stage.check()?;
    }
    Ok(())
}

/// Lockstep's mount on the kernel of User Mode Linux, which does not pass syncfs(2) on. Its power is cut a second later.
pub fn power_cut_after_syncfs(stage: &mut Stage) -> anyhow::Result<()> {
    prepare(stage)?;
    stage.run(
        Implementation::Kernel,
        "set -e; modprobe fuse
        $lockstep mount.gfs2 $(losetup --find --show $disk) $top
        mkdir $top/directory; seq 5000 >$top/directory/file; mv $top/directory/file $top/file
        sync -f $top; sleep 1",
    )?;
    stage.cut_power(Implementation::Kernel)?;
    let found = stage.mounted(Implementation::Ours, "rw", "cat $top/file")?;
    ensure!(found.lines().map(str::parse).eq((1..=5000).map(Ok)), "the file has {} bytes", found.len());
    stage.check()
}
