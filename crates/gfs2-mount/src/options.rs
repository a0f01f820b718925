//! What mount(8) passes on: a device, a directory, and a list of options.

use std::ffi::OsString;
use std::fmt::Write;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use cli::mount::{Invocation, MountOption, set};
use front::holder::mount::USAGE_ERROR;
use fuse::{FLAGS, MountFlags};
use gfs2_fs::{Options, QuotaMode};

/// The command line of `mount.gfs2`.
pub fn command_line() -> clap::Command {
    cli::mount::command("mount.gfs2", "The block device", OPTIONS, &[ACCEPTED, ACCEPTED_VALUES].concat())
        .about("Mount a GFS2 file system")
        .long_about(
            "Mount a GFS2 file system. mount(8) calls this helper for `mount -t gfs2`, and under other names for \
             the types fuse.gfs2 and fuseblk.gfs2.\n\n\
             A daemon serves the mount and exits with it. On SIGTERM it unmounts the file system unless it is in \
             use. `lockstep gfs2 upgrade` replaces it with the installed program. Access control lists are always on.",
        )
}

type Row = MountOption<Request>;

const OPTIONS: &[Row] = &[
    Row::new("commit=SECONDS", "Longest time between journal commits (default 60)", |request, value| {
        let seconds = value.parse().ok().filter(|seconds| (1..=86_400).contains(seconds));
        set(&mut request.commit, Duration::from_secs(seconds.ok_or("1 to 86400 seconds")?))
    }),
    Row::new(
        "data=ordered|writeback",
        "Both write data before the metadata that refers to it",
        |_, value| matches!(value, "ordered" | "writeback").then_some(()).ok_or("ordered or writeback"),
    ),
    Row::new("discard", "Discard blocks as they are freed", |request, _| {
        set(&mut request.options.discard, true)
    }),
    Row::new("nodiscard", "Leave discards to fstrim(8) (the default)", |request, _| {
        set(&mut request.options.discard, false)
    }),
    Row::new(
        "errors=withdraw|panic",
        "On corruption, fail further requests (the default) or end the mount at once",
        |request, value| match value {
            "withdraw" | "panic" => set(&mut request.ends_on_damage, value == "panic"),
            _ => Err("withdraw or panic"),
        },
    ),
    Row::new(
        "hostdata=jid=N",
        "Use journal N (default 0); lock_dlm takes the first free one",
        |request, value| {
            let jid = value.split(':').find_map(|part| part.strip_prefix("jid="));
            set(&mut request.options.jid, jid.and_then(|jid| jid.parse().ok()).ok_or("jid=N")?)
        },
    ),
    Row::new(
        "io_uring",
        "Use FUSE over io_uring, which is faster; the mount then does not survive its daemon. Needs \
         /sys/module/fuse/parameters/enable_uring",
        |request, _| set(&mut request.over_io_uring, true),
    ),
    Row::new("localflocks", "Keep flock(2) and fcntl(2) locks local to this node", |request, _| {
        set(&mut request.has_local_locks, true)
    }),
    Row::new(
        "lockproto=lock_dlm|lock_nolock",
        "Override the superblock. lock_dlm shares the file system, needs the lock manager \
         (ocf:pacemaker:controld), and does not survive its daemon. With lock_nolock no other node may mount it",
        |request, value| {
            (request.options.is_alone, request.is_shared) = (value == "lock_nolock", value == "lock_dlm");
            (request.options.is_alone || request.is_shared).then_some(()).ok_or("lock_nolock or lock_dlm")
        },
    ),
    Row::new("locktable=CLUSTER:NAME", "Override the superblock; all nodes must agree", |request, value| {
        set(&mut request.lock_table, Some(value.to_owned()))
    }),
    Row::new("memory=MIB", "Size of the metadata cache (default 256)", |request, value| {
        let mib = value.parse::<u64>().ok().filter(|mib| (4..=1 << 20).contains(mib));
        set(&mut request.options.memory_bytes, mib.ok_or("4 to 1048576 MiB")? << 20)
    }),
    Row::new("nowait", "Fail instead of waiting for quorum and the lock manager", |request, _| {
        set(&mut request.waits_for_majority, false)
    }),
    Row::new(
        "quota=off|account|on|quiet",
        "Ignore quotas (the default), count blocks, enforce limits, or enforce them without logging",
        |request, value| {
            request.options.quota = match value {
                "off" => QuotaMode::Off,
                "account" => QuotaMode::Account,
                "on" | "" => QuotaMode::On,
                "quiet" => QuotaMode::Quiet,
                _ => return Err("off, account, on or quiet"),
            };
            Ok(())
        },
    ),
    Row::new("noquota", "Same as quota=off", |request, _| set(&mut request.options.quota, QuotaMode::Off)),
    Row::new(
        "remount",
        "Change a mount's generic options, commit, discard, errors or quota",
        |request, _| set(&mut request.remounts, true),
    ),
    Row::new("spectator", "Mount read-only and replay no journal", |request, _| {
        set(&mut request.options.spectator, true)
    }),
    Row::new("norecovery", "Same as spectator", |request, _| set(&mut request.options.spectator, true)),
];

/// What mount tables show of a file system like this: mount(8) passes it on when it remounts one.
const SHOWN: &[&str] = &["user_id", "group_id", "default_permissions", "allow_other", "blksize", "max_read"];

/// Everything that was asked for.
#[derive(Clone, Debug)]
pub struct Request {
    /// The device, or a file with an image.
    pub device: PathBuf,
    /// Where it is to appear.
    pub directory: PathBuf,
    /// What the kernel itself sees to.
    pub flags: MountFlags,
    /// What the file system sees to.
    pub options: Options,
    /// `commit=`.
    pub commit: Duration,
    /// `errors=panic`.
    pub ends_on_damage: bool,
    /// `io_uring`: requests come that way.
    pub over_io_uring: bool,
    /// `localflocks`: other nodes need not know.
    pub has_local_locks: bool,
    /// `lockproto=lock_dlm`, whatever the superblock says.
    pub is_shared: bool,
    /// `locktable=`.
    pub lock_table: Option<String>,
    /// Unless `nowait`.
    pub waits_for_majority: bool,
    /// `remount`: it is mounted already, and gets other flags.
    pub remounts: bool,
    /// `-f`: everything but mounting.
    pub is_dry: bool,
    /// The options as they were given.
    pub words: String,
}

/// A mistake in the command line.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Mistake {
    /// An option that nobody knows.
    #[error("mount.gfs2: unknown mount option `{0}`")]
    Unknown(String),
    /// A remount that would change what cannot be.
    #[error("journal, locks, memory and io_uring cannot be changed while it is mounted, and `{0}` would")]
    Fixed(String),
    /// An option that cannot be so.
    #[error("mount.gfs2: mount option `{option}`: {expected}")]
    Value {
        /// As it was given.
        option: String,
        /// What it can be.
        expected: &'static str,
    },
}

/// Words of mount(8), of fstab and of GFS2's kernel module that change nothing here.
const ACCEPTED: &[&str] = &[
    "defaults",
    "auto",
    "noauto",
    "user",
    "nouser",
    "users",
    "owner",
    "group",
    "_netdev",
    "nofail",
    "acl",
    "noacl",
    "barrier",
    "nobarrier",
    "localcaching",
    "ignore_local_fs",
    "upgrade",
    "debug",
    "nodebug",
    "suiddir",
    "nosuiddir",
    "rgrplvb",
    "norgrplvb",
    "loccookie",
    "noloccookie",
    "quiet",
    "norecovery_ok",
    "lazytime",
    "nolazytime",
    "nostrictatime",
    "iversion",
    "noiversion",
    "mand",
    "nomand",
];

/// The same, with any value.
const ACCEPTED_VALUES: &[&str] = &["statfs_quantum", "statfs_percent", "quota_quantum", "comment"];

impl Request {
    /// From the words after the program's name. Exits as [`cli::matches`] does.
    ///
    /// # Errors
    /// `Mistake`.
    pub fn read(words: &[String]) -> Result<Self, Mistake> {
        let matches = cli::matches(command_line(), words, USAGE_ERROR);
        let call = Invocation::new(&matches);
        let mut request = Self {
            device: call.source.into(),
            directory: call.directory.into(),
            flags: MountFlags::empty(),
            options: Options::default(),
            commit: Duration::from_secs(60),
            ends_on_damage: false,
            over_io_uring: false,
            has_local_locks: false,
            is_shared: false,
            lock_table: None,
            waits_for_majority: true,
            remounts: false,
            is_dry: call.is_fake,
            words: String::new(),
        };
        request.read_options(&call.options)?;
        request.set_flags(request.flags);
        Ok(request)
    }

    /// What the kernel sees to is this.
    pub fn set_flags(&mut self, flags: MountFlags) {
        self.options.read_only = flags.contains(MountFlags::RDONLY) || self.options.spectator;
        self.flags = flags;
        self.flags.set(MountFlags::RDONLY, self.options.read_only);
    }

    /// What a remount with these options makes of what is mounted so.
    ///
    /// # Errors
    /// `Mistake`.
    pub fn remounted(&self, options: &str) -> Result<Self, Mistake> {
        let mut wanted = Self { flags: MountFlags::empty(), ..self.clone() };
        wanted.read_options(options)?;
        let fixed = |request: &Self| {
            let Options { spectator, is_alone, jid, memory_bytes, .. } = request.options;
            (spectator, is_alone, jid, memory_bytes, request.over_io_uring)
        };
        if fixed(&wanted) != fixed(self) {
            return Err(Mistake::Fixed(options.to_owned()));
        }
        // As mount(2) has it.
        let accesses =
            MountFlags::NOATIME | MountFlags::NODIRATIME | MountFlags::RELATIME | MountFlags::STRICTATIME;
        let kept =
            if wanted.flags.intersects(accesses) { MountFlags::empty() } else { self.flags & accesses };
        wanted.set_flags(wanted.flags | kept);
        Ok(wanted)
    }

    /// Options by which `remounted` makes this of what it was at first.
    pub fn changeable(&self) -> String {
        let flags = FLAGS.iter().filter(|(_, flag, sets)| *sets && self.flags.contains(*flag));
        let mut options: String = flags.map(|(word, ..)| format!("{word},")).collect();
        let quota = match self.options.quota {
            QuotaMode::Off => "off",
            QuotaMode::Account => "account",
            QuotaMode::On => "on",
            QuotaMode::Quiet => "quiet",
        };
        let errors = if self.ends_on_damage { "panic" } else { "withdraw" };
        let discard = if self.options.discard { "discard" } else { "nodiscard" };
        // Writing to a String does not fail.
        let _ = write!(options, "quota={quota},errors={errors},{discard},commit={}", self.commit.as_secs());
        options
    }

    /// Words that say the same in any working directory.
    ///
    /// # Errors
    /// Where the device or the directory is gone.
    pub fn words_from_anywhere(&self) -> io::Result<[OsString; 4]> {
        let read_only = if self.flags.contains(MountFlags::RDONLY) { ",ro" } else { "" };
        let options = format!("{}{read_only}", self.words);
        let (device, directory) = (self.device.canonicalize()?, self.directory.canonicalize()?);
        Ok([device.into(), directory.into(), "-o".into(), options.into()])
    }

    fn read_options(&mut self, options: &str) -> Result<(), Mistake> {
        // Writing to a String does not fail.
        let _ = write!(self.words, "{}{options}", if self.words.is_empty() { "" } else { "," });
        options.split(',').filter(|option| !option.is_empty()).try_for_each(|option| self.read_option(option))
    }

    fn read_option(&mut self, option: &str) -> Result<(), Mistake> {
        if let Some((_, flag, sets)) = FLAGS.iter().find(|(word, ..)| *word == option) {
            self.flags.set(*flag, *sets);
            return Ok(());
        }
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let expected = |expected| Mistake::Value { option: option.to_owned(), expected };
        match cli::find(OPTIONS, name) {
            Some(row) if row.takes_value() || value.is_empty() => {
                (row.action)(self, value).map_err(expected)?
            }
            _ if ACCEPTED.contains(&option) || ACCEPTED_VALUES.contains(&name) || name.starts_with("x-") => {}
            _ if self.remounts && SHOWN.contains(&name) => {}
            _ => return Err(Mistake::Unknown(option.to_owned())),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use fuse::MountFlags;
    use gfs2_fs::QuotaMode;

    use super::{Mistake, Request};

    fn read(words: &str) -> Result<Request, Mistake> {
        Request::read(&words.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn as_mount_and_the_tutorial_say_it() {
        let request = read("/dev/drbd0 /clustered -o rw,noatime,lockproto=lock_nolock").unwrap();
        assert_eq!((request.flags, request.options.is_alone), (MountFlags::NOATIME, true));
        let request = read("/dev/sdb1 /mnt -n -o ro,quota=account,commit=5 -t gfs2").unwrap();
        assert_eq!((request.options.quota, request.commit), (QuotaMode::Account, Duration::from_secs(5)));
        assert!(request.options.read_only);
        assert!(read("/dev/sdb1 /mnt -ospectator").unwrap().flags.contains(MountFlags::RDONLY));
    }

    #[test]
    fn a_successor_has_what_a_remount_gave() {
        let first = read("/dev/sdb1 /mnt -o noatime,quota=on,lockproto=lock_nolock").unwrap();
        let second = first.remounted("remount,rw,quota=account,discard,commit=7,user_id=0").unwrap();
        assert_eq!((second.flags, second.options.quota), (MountFlags::NOATIME, QuotaMode::Account));
        let third = second.remounted("ro,relatime,errors=panic").unwrap();
        assert_eq!(third.flags, MountFlags::RDONLY | MountFlags::RELATIME);
        let successor = first.remounted(&third.changeable()).unwrap();
        assert_eq!((successor.flags, &successor.options), (third.flags, &third.options));
        assert_eq!((successor.commit, successor.ends_on_damage), (Duration::from_secs(7), true));
        assert!(matches!(first.remounted("memory=8"), Err(Mistake::Fixed(_))));
    }

    #[test]
    fn mistakes_are_named() {
        assert_eq!(read("/dev/sdb1 /mnt -o quoat=on").unwrap_err(), Mistake::Unknown("quoat=on".into()));
        assert_eq!(read("/dev/sdb1 /mnt -o discard=no").unwrap_err(), Mistake::Unknown("discard=no".into()));
        assert!(matches!(read("/dev/sdb1 /mnt -o commit=0"), Err(Mistake::Value { .. })));
    }
}
