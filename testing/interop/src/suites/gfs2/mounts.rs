//! Mount administration: fstab, remounting, the Pacemaker resource agent, and invalid mounts.

use std::fs;

use anyhow::{Context, ensure};

use super::stage::{Implementation, Stage};

/// Defines the shell function `fails WORDS COMMAND…`, which checks that the command fails with a message
/// containing WORDS.
const FAILS: &str = r#"fails() {
  words=$1; shift
  if said=$("$@" 2>&1); then echo "no error: $*"; exit 1; fi
  case $said in *"$words"*) ;; *) echo "$*: instead of \"$words\": $said"; exit 1;; esac
}
"#;

fn run(stage: &mut Stage, maker: Implementation, script: &str) -> anyhow::Result<()> {
    let done = stage.run(maker, &format!("set -e\n{FAILS}{script}"));
    if done.is_err() {
        let _ = stage.finish(maker, "umount $top; losetup -n -O NAME -j $disk | xargs -r losetup --detach");
    }
    done.map(drop)
}

/// Mounts and unmounts through the fstab line from the Pacemaker tutorial.
pub fn by_fstab(stage: &mut Stage) -> anyhow::Result<()> {
    stage.make(64, "-J 8")?;
    let script = r#"device=$(losetup --find --show $disk)
echo "$device  $top  gfs2  noatime  0  0" >/run/fstab
mount --bind /run/fstab /etc/fstab
mount --all
mount --all
[ "$(findmnt --raw --noheadings --output SOURCE,FSTYPE --target $top)" = "$device fuseblk.gfs2" ]
findmnt --noheadings --output OPTIONS $top | grep -q '^rw,noatime,'
[ $(findmnt --noheadings --source $device | wc -l) = 1 ]
echo written >$top/file
umount $device
mount $top
grep -q written $top/file
umount $top
umount /etc/fstab
losetup --detach $device; released"#;
    run(stage, Implementation::Ours, script)?;
    stage.check()
}

/// Remounts read-only and read-write again. While read-only, the disk must be consistent and must not change.
pub fn remounted(stage: &mut Stage) -> anyhow::Result<()> {
    let script = r#"attach
exec 3>$top/file
fails busy mount $internal -o remount,ro $top
echo first >&3
exec 3>&-
mkdir $top/gone; seq 100000 >$top/gone/large; rm -r $top/gone
mount $internal -o remount,ro $top
findmnt --noheadings --output OPTIONS $top | grep -q '^ro,'
fails "Read-only file system" touch $top/file
fsck.gfs2 -n $disk >$shelf/said || { cat $shelf/said; exit 1; }
before=$(cksum <$disk)
grep -q first $top/file; ls -lR $top; sync; df $top
[ "$(cksum <$disk)" = "$before" ]
mount $internal -o remount,rw,noatime,quota=on,commit=5,errors=withdraw,discard $top
echo second >>$top/file
before=$(stat -c %X $top/file); sleep 1.1; cat $top/file; [ $(stat -c %X $top/file) = $before ]
detach"#;
    for maker in Implementation::ALL {
        stage.make(64, "-J 8")?;
        run(stage, maker, script).with_context(|| maker.name())?;
        stage.check()?;
        let found = stage.mounted(Implementation::Kernel, "ro", "cat $top/file")?;
        ensure!(found == "first\nsecond\n", "{}: {found}", maker.name());
    }
    Ok(())
}

/// A mount that must be refused, and the expected message.
struct InvalidMount {
    /// Additional options for mkfs.gfs2.
    mkfs_options: &'static str,
    /// A shell command that the test runs after mkfs.gfs2 to damage the disk, so that the mount must be
    /// refused.
    before: &'static str,
    /// The mount options with which the test attempts the mount that must be refused.
    options: &'static str,
    /// Text that Lockstep's error message must contain.
    message: &'static str,
}

const INVALID_MOUNTS: &[InvalidMount] = &[
    InvalidMount {
        mkfs_options: "",
        before: "",
        options: "rw,quoat=on",
        message: "unknown mount option `quoat=on`",
    },
    InvalidMount {
        mkfs_options: "",
        before: "",
        options: "commit=0",
        message: "`commit=0`: 1 to 86400 seconds",
    },
    InvalidMount {
        mkfs_options: "",
        before: "",
        options: "data=journal",
        message: "`data=journal`: ordered or writeback",
    },
    InvalidMount {
        mkfs_options: "",
        before: "",
        options: "lockproto=lock_gulm",
        message: "lock_nolock or lock_dlm",
    },
    InvalidMount {
        mkfs_options: "",
        before: "",
        options: "hostdata=jid=3",
        message: "there is no journal 3, only 0 to 0",
    },
    InvalidMount {
        mkfs_options: "",
        before: "truncate -s 0 $disk; truncate -s 64M $disk",
        options: "rw",
        message: "no valid GFS2 superblock",
    },
    InvalidMount {
        mkfs_options: "",
        before: "mkfs.ext4 -q -F $disk",
        options: "rw",
        message: "no valid GFS2 superblock",
    },
    // Change the format version from 1802 to 1803.
    InvalidMount {
        mkfs_options: "",
        before: r"printf '\013' | dd of=$disk bs=1 seek=65563 conv=notrunc status=none",
        options: "rw",
        message: "1803",
    },
    InvalidMount {
        mkfs_options: "-p lock_dlm -t a:b",
        before: "",
        options: "rw",
        message: "-o lockproto=lock_nolock",
    },
    InvalidMount {
        mkfs_options: "-p lock_dlm -t a:b",
        before: "",
        options: "locktable=c:d",
        message: "-o lockproto=lock_nolock",
    },
];

/// A truncated device. Only Lockstep refuses it; the kernel mounts it and withdraws on access beyond the end.
const TOO_SHORT: InvalidMount = InvalidMount {
    mkfs_options: "",
    before: "truncate -s 40M $disk",
    options: "rw",
    message: "it has 10240 blocks",
};

/// Lockstep must refuse every mount that the kernel refuses, with a message that gives the reason.
pub fn refused(stage: &mut Stage) -> anyhow::Result<()> {
    for (invalid, is_the_kernels) in
        INVALID_MOUNTS.iter().map(|invalid| (invalid, true)).chain([(&TOO_SHORT, false)])
    {
        let InvalidMount { mkfs_options, before, options, message } = invalid;
        stage.make(64, &format!("-J 8 {mkfs_options}"))?;
        let what = || format!("{mkfs_options} {before} {options}");
        run(stage, Implementation::Ours, &format!("{before}\nfails '{message}' attach {options}\nreleased"))
            .with_context(what)?;
        if is_the_kernels {
            run(stage, Implementation::Kernel, &format!("fails mount attach {options}"))
                .with_context(what)?;
        }
    }
    Ok(())
}

/// A mount with write access to the device replays a dirty journal, even with `ro`. One without write access
/// must fail instead of showing stale data.
pub fn with_a_dirty_journal(stage: &mut Stage, left_by: Implementation) -> anyhow::Result<()> {
    let script = r#"attempt() { mount $internal -t gfs2 -o $1 $device $top; }
device=$(losetup --find --show --read-only $disk)
fails mount attempt ro
losetup --detach $device; released
device=$(losetup --find --show $disk)
fails mount attempt spectator
attempt ro
grep -q kept $top/kept
umount $top
attempt spectator
grep -q kept $top/kept
fails "Read-only file system" touch $top/kept
umount $top
losetup --detach $device; released"#;
    stage.make(64, "-J 8")?;
    run(stage, left_by, "attach; echo kept >$top/kept; sync $top/kept")?;
    stage.cut_power(left_by)?;
    let disk = stage.disk();
    let left = stage.shelf().join("left.img");
    fs::rename(&disk, &left)?;
    for maker in Implementation::ALL {
        fs::copy(&left, &disk)?;
        run(stage, maker, script).with_context(|| maker.name())?;
        stage.check()?;
    }
    Ok(())
}

/// Starts, monitors and stops a mount with Debian's `Filesystem` agent, on a kernel without GFS2.
pub fn by_agent(stage: &mut Stage) -> anyhow::Result<()> {
    stage.make(64, "-J 8")?;
    let script = r#"export OCF_ROOT=/usr/lib/ocf OCF_RESOURCE_INSTANCE=clustered HA_LOGFACILITY=none
export OCF_RESKEY_device=$(losetup --find --show $disk) OCF_RESKEY_directory=$top
export OCF_RESKEY_fstype=fuse.gfs2 OCF_RESKEY_run_fsck=no OCF_RESKEY_options=noatime
agent() { OCF_CHECK_LEVEL=$2 $OCF_ROOT/resource.d/heartbeat/Filesystem $1 2>>$shelf/said || { status=$?; cat $shelf/said; return $status; }; }
agent start 0
agent start 0
agent monitor 0
agent monitor 10
agent monitor 20
sleep 1000 <$top &
agent stop 20
status=0; agent monitor 0 >/dev/null || status=$?
[ $status = 7 ]
losetup --detach $OCF_RESKEY_device; released"#;
    run(stage, Implementation::Ours, script)?;
    stage.check()
}
