//! What mount(8) passes on: a device, a directory, and a list of options.

use std::ffi::OsString;
use std::fmt::Write;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use fuse::{FLAGS, MountFlags};
use gfs2_fs::{Options, QuotaMode};

/// How `mount.gfs2` is called.
pub const USAGE: &str = "\
Mount a GFS2 file system

Usage: mount.gfs2 DEVICE DIRECTORY [-fnrsvw] [-o OPTION[,OPTION…]]

mount(8) calls it for `mount -t gfs2`. Options beside those that mount(8) knows:

  acl, noacl              access lists (they are always there)
  commit=SECONDS          write to the journal at least every so often (60)
  data=ordered|writeback  accepted; data are always on the disk before what points to them
  discard, nodiscard      tell the disk which blocks are freed, or do not (nodiscard); fstrim(8) does it at once
  errors=withdraw|panic   what to do about damage: fail what is asked from then on, or end the mount at once
  hostdata=jid=N          use journal N (0); with lock_dlm the first that no other node uses
  io_uring                answer requests where they are asked, which is quicker; the mount does not outlive its daemon then,
                          and the kernel must allow it: /sys/module/fuse/parameters/enable_uring
  lockproto=lock_dlm      other nodes of the cluster may have it mounted, too: what a file system made for a cluster says by itself.
                          The cluster's lock manager must run (`ocf:pacemaker:controld`). The mount does not outlive its daemon then
  lockproto=lock_nolock   nobody else has it mounted, although it was made for a cluster
  localflocks             locks of flock(2) and fcntl(2) hold on this node only
  locktable=CLUSTER:NAME  in the place of the file system's own; all nodes have to use the same
  memory=MIB              metadata kept in memory at most (256)
  nowait                  fail where the cluster has no majority on this node or has not started its lock manager yet, instead of
                          waiting for that
  quota=off|account|on    count nobody's blocks, count them, or also refuse more than is allowed (off);
  quota=quiet             the same as on, without a word in the log
  remount                 give other options to what is mounted: ro, rw, noatime, …, commit, discard, errors, quota
  spectator               read only, and replay no journal

A daemon serves the mount and ends with it. Told to end by SIGTERM, it unmounts the file system if nobody uses it. `lockstep gfs2
upgrade` replaces it by the program that is installed then.
";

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
    /// The device or the directory is missing, or there is a word too much.
    #[error("mount.gfs2: a device and a directory are needed")]
    Operands,
    /// No such switch.
    #[error("mount.gfs2: unknown option `{0}`")]
    Switch(String),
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
    /// From the words after the program's name.
    ///
    /// # Errors
    /// `Mistake`.
    pub fn read(words: &[String]) -> Result<Self, Mistake> {
        let mut operands = Vec::new();
        let mut request = Self {
            device: PathBuf::new(),
            directory: PathBuf::new(),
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
            is_dry: false,
            words: String::new(),
        };
        let mut words = words.iter();
        while let Some(word) = words.next() {
            match word.strip_prefix('-') {
                None | Some("") => operands.push(word),
                Some("o") => request.read_options(words.next().ok_or(Mistake::Operands)?)?,
                // `-t` and `-N` have a value that says nothing new.
                Some("t" | "N") => drop(words.next()),
                Some(switches) if switches.starts_with('o') => request.read_options(&switches[1..])?,
                Some(switches) => request.read_switches(switches)?,
            }
        }
        let [device, directory] = operands[..] else { return Err(Mistake::Operands) };
        (request.device, request.directory) = (device.into(), directory.into());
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

    fn read_switches(&mut self, switches: &str) -> Result<(), Mistake> {
        for switch in switches.chars() {
            match switch {
                'f' => self.is_dry = true,
                'r' => self.flags |= MountFlags::RDONLY,
                'w' => self.flags -= MountFlags::RDONLY,
                // No mtab is written, sloppy options are a warning, and there is nothing more to say.
                'n' | 's' | 'v' => {}
                _ => return Err(Mistake::Switch(format!("-{switch}"))),
            }
        }
        Ok(())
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
        match (name, value) {
            ("spectator" | "norecovery", "") => self.options.spectator = true,
            ("discard" | "nodiscard", "") => self.options.discard = name == "discard",
            ("quota", "off") | ("noquota", "") => self.options.quota = QuotaMode::Off,
            ("quota", "account") => self.options.quota = QuotaMode::Account,
            ("quota", "on" | "") => self.options.quota = QuotaMode::On,
            ("quota", "quiet") => self.options.quota = QuotaMode::Quiet,
            ("quota", _) => return Err(expected("off, account, on or quiet")),
            ("errors", "withdraw") => self.ends_on_damage = false,
            ("errors", "panic") => self.ends_on_damage = true,
            ("errors", _) => return Err(expected("withdraw or panic")),
            ("io_uring", "") => self.over_io_uring = true,
            ("localflocks", "") => self.has_local_locks = true,
            ("nowait", "") => self.waits_for_majority = false,
            ("data", "ordered" | "writeback") => {}
            ("data", _) => return Err(expected("ordered or writeback")),
            ("commit", _) => {
                let seconds = value.parse().ok().filter(|seconds| (1..=86_400).contains(seconds));
                self.commit = Duration::from_secs(seconds.ok_or_else(|| expected("1 to 86400 seconds"))?);
            }
            ("memory", _) => {
                let mib: u64 = value
                    .parse()
                    .ok()
                    .filter(|mib| (4..=1 << 20).contains(mib))
                    .ok_or_else(|| expected("4 to 1048576 MiB"))?;
                self.options.memory_bytes = mib << 20;
            }
            ("hostdata", _) => {
                let jid = value.split(':').find_map(|part| part.strip_prefix("jid="));
                self.options.jid = jid.and_then(|jid| jid.parse().ok()).ok_or_else(|| expected("jid=N"))?;
            }
            ("lockproto", "lock_nolock" | "lock_dlm") => {
                (self.options.is_alone, self.is_shared) = (value == "lock_nolock", value == "lock_dlm");
            }
            ("locktable", _) => self.lock_table = Some(value.to_owned()),
            ("lockproto", _) => return Err(expected("lock_nolock or lock_dlm")),
            ("remount", "") => self.remounts = true,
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
        assert_eq!(read("/dev/sdb1").unwrap_err(), Mistake::Operands);
        assert_eq!(read("/dev/sdb1 /mnt -o quoat=on").unwrap_err(), Mistake::Unknown("quoat=on".into()));
        assert_eq!(read("/dev/sdb1 /mnt -x").unwrap_err(), Mistake::Switch("-x".into()));
        assert!(matches!(read("/dev/sdb1 /mnt -o commit=0"), Err(Mistake::Value { .. })));
    }
}
