//! Parses the arguments from mount(8): device, directory and mount options.

use std::ffi::OsString;
use std::fmt::Write;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use fuse::{FLAGS, MountFlags};
use gfs2_fs::{Options, QuotaMode};
use mount_options::gfs2::{Quota, Setting, TABLE};
use mount_options::{Effect, Invocation};
use supervisor::mount::{USAGE_ERROR, memory_budget};

/// The command-line definition of `mount.gfs2`, for parsing, help and the manual page.
pub fn command_line() -> clap::Command {
    mount_options::command("mount.gfs2", "The block device", &TABLE)
        .about("Mount a GFS2 file system")
        .long_about(
            "Mount a GFS2 file system. mount(8) calls this helper for `mount -t gfs2`, and under other names for \
             the types fuse.gfs2 and fuseblk.gfs2.\n\n\
             A daemon serves the mount and exits with it. On SIGTERM it unmounts the file system unless it is in \
             use. `lockstep gfs2 upgrade` replaces it with the installed program. Access control lists are always on.",
        )
}

/// FUSE options that appear in the mount table. mount(8) passes them back on a remount, where they are
/// ignored.
const FUSE_OPTIONS: &[&str] =
    &["user_id", "group_id", "default_permissions", "allow_other", "blksize", "max_read"];

/// The parsed arguments and options of a mount.
#[derive(Clone, Debug)]
pub struct MountRequest {
    /// The block device that holds the GFS2 file system to mount.
    pub device: PathBuf,
    /// The mount point.
    pub directory: PathBuf,
    /// The mount(2) flags, which the kernel enforces.
    pub flags: MountFlags,
    /// SELinux context options, which are passed to mount(2).
    pub labels: Vec<String>,
    /// The options that the file system core implements.
    pub options: Options,
    /// The maximum time between journal commits (`commit=`).
    pub commit: Duration,
    /// The time between exchanges of statfs counters with other nodes (`statfs_quantum=`).
    pub statfs_quantum: Duration,
    /// The time between quota syncs (`quota_quantum=`).
    pub quota_quantum: Duration,
    /// The daemon exits when the file system withdraws (`errors=panic`).
    pub exits_on_withdraw: bool,
    /// flock(2) and POSIX locks apply only on this node (`localflocks`).
    pub has_local_locks: bool,
    /// Whether other file systems may be mounted on this one (`submounts`, `nosubmounts`). The helper always tells the
    /// daemon.
    pub has_submounts: Option<bool>,
    /// `lockproto=lock_dlm` was given, which overrides the superblock.
    pub is_shared: bool,
    /// Overrides the superblock's lock table name (`locktable=`).
    pub lock_table: Option<String>,
    /// The mount waits for quorum and the lock manager. False with `nowait`.
    pub waits_for_quorum: bool,
    /// Change the options of an existing mount (`remount`).
    pub remounts: bool,
    /// Check the arguments without mounting (`-f`).
    pub is_fake: bool,
    /// The option string as given, for passing to the daemon.
    pub option_string: String,
    /// Invalid options. They fail a new mount, but a worker that takes over from an older version ignores
    /// them.
    pub invalid_options: Vec<mount_options::Mistake>,
}

/// The reason why a remount is refused.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum RemountError {
    /// An option is unknown or has an invalid value.
    #[error("mount.gfs2: {0}")]
    Option(mount_options::Mistake),
    /// The given options would change a setting that is fixed at mount time.
    #[error(
        "cannot remount with `{0}`: journal, locks, labels, memory and submounts cannot be changed while the file system is mounted"
    )]
    Fixed(String),
}

impl MountRequest {
    /// Parses the arguments after the program name. Exits on a usage error or `--help`, like
    /// [`cli::matches`].
    pub fn parse(words: &[String]) -> Self {
        let matches = cli::matches(command_line(), words, USAGE_ERROR);
        let call = Invocation::new(&matches);
        let mut request = Self {
            device: call.source.into(),
            directory: call.directory.into(),
            flags: MountFlags::empty(),
            labels: Vec::new(),
            options: Options {
                memory_bytes: memory_budget(Options::default().memory_bytes, 8),
                ..Options::default()
            },
            commit: Duration::from_secs(30),
            statfs_quantum: Duration::from_secs(30),
            quota_quantum: Duration::from_secs(60),
            exits_on_withdraw: false,
            has_local_locks: false,
            has_submounts: None,
            is_shared: false,
            lock_table: None,
            waits_for_quorum: true,
            remounts: false,
            is_fake: call.is_fake,
            option_string: String::new(),
            invalid_options: Vec::new(),
        };
        request.invalid_options = request.apply_options(&call.options);
        request.set_flags(request.flags);
        request
    }

    /// Sets the mount flags and the matching read-only option. A spectator mount is always read-only.
    pub fn set_flags(&mut self, flags: MountFlags) {
        self.options.read_only = flags.contains(MountFlags::RDONLY) || self.options.spectator;
        self.flags = flags;
        self.flags.set(MountFlags::RDONLY, self.options.read_only);
    }

    /// Returns the options that result from remounting with `options`.
    ///
    /// # Errors
    /// If an option is invalid or cannot be changed on a mounted file system.
    pub fn remounted(&self, options: &str) -> Result<Self, RemountError> {
        let mut wanted = Self { flags: MountFlags::empty(), ..self.clone() };
        if let Some(error) = wanted.apply_options(options).into_iter().next() {
            return Err(RemountError::Option(error));
        }
        let fixed = |request: &Self| {
            let Options { spectator, is_nolock, jid, memory_bytes, .. } = request.options;
            (spectator, is_nolock, jid, memory_bytes, request.has_submounts)
        };
        if fixed(&wanted) != fixed(self) || wanted.labels != self.labels {
            return Err(RemountError::Fixed(options.to_owned()));
        }
        // Like mount(2), keep the atime flags unless the remount specifies one.
        let accesses =
            MountFlags::NOATIME | MountFlags::NODIRATIME | MountFlags::RELATIME | MountFlags::STRICTATIME;
        let kept =
            if wanted.flags.intersects(accesses) { MountFlags::empty() } else { self.flags & accesses };
        wanted.set_flags(wanted.flags | kept);
        Ok(wanted)
    }

    /// Whether this mount behaves as a further one of its device with `options` asks. The flags that the kernel applies to
    /// each mount by itself, such as `nosuid`, may differ.
    pub fn satisfies(&self, options: &str) -> bool {
        let shared = |request: &Self| {
            let of_daemon = MountFlags::NOATIME
                | MountFlags::NODIRATIME
                | MountFlags::STRICTATIME
                | MountFlags::SYNCHRONOUS
                | MountFlags::DIRSYNC;
            let request = Self { flags: request.flags & of_daemon, ..request.clone() };
            (request.remountable_options(), request.has_local_locks, request.lock_table)
        };
        self.remounted(options).is_ok_and(|wanted| shared(&wanted) == shared(self))
    }

    /// Encodes all remountable settings as an option string, from which `remounted` restores them in the next
    /// worker.
    pub fn remountable_options(&self) -> String {
        let flags = FLAGS.iter().filter(|(_, flag, sets)| *sets && self.flags.contains(*flag));
        let mut options: String = flags.map(|(word, ..)| format!("{word},")).collect();
        let quota = match self.options.quota {
            QuotaMode::Off => "off",
            QuotaMode::Account => "account",
            QuotaMode::On => "on",
            QuotaMode::Quiet => "quiet",
        };
        let errors = if self.exits_on_withdraw { "panic" } else { "withdraw" };
        let discard = if self.options.discard { "discard" } else { "nodiscard" };
        // Writing to a String cannot fail.
        let _ = write!(
            options,
            "quota={quota},errors={errors},{discard},commit={},statfs_quantum={},quota_quantum={}",
            self.commit.as_secs(),
            self.statfs_quantum.as_secs(),
            self.quota_quantum.as_secs()
        );
        options
    }

    /// The arguments for the daemon, with absolute paths, since it runs in another working directory.
    ///
    /// # Errors
    /// If the device or the directory does not exist.
    pub fn daemon_arguments(&self) -> io::Result<[OsString; 4]> {
        let read_only = if self.flags.contains(MountFlags::RDONLY) { ",ro" } else { "" };
        let submounts = if self.has_submounts.is_none() { ",submounts" } else { "" };
        let options = format!("{}{read_only}{submounts}", self.option_string);
        let device = self.device.canonicalize()?;
        let directory = self.directory.canonicalize()?;
        Ok([device.into(), directory.into(), "-o".into(), options.into()])
    }

    /// Applies a comma-separated option string, and returns errors for the invalid options, which it skips.
    fn apply_options(&mut self, options: &str) -> Vec<mount_options::Mistake> {
        // Writing to a String cannot fail.
        let _ =
            write!(self.option_string, "{}{options}", if self.option_string.is_empty() { "" } else { "," });
        let mut errors: Vec<mount_options::Mistake> = Vec::new();
        for effect in TABLE.read(options) {
            match effect {
                Ok(Effect::Flag(flag, sets)) => self.flags.set(flag, sets),
                Ok(Effect::Label(label)) if self.labels.contains(&label) => {}
                Ok(Effect::Label(label)) => self.labels.push(label),
                Ok(Effect::Own(setting)) => self.apply_setting(setting),
                Err(error) => errors.push(error),
            }
        }
        errors.retain(|error| !(self.remounts && FUSE_OPTIONS.contains(&cli::name_of(error.option()))));
        errors
    }

    fn apply_setting(&mut self, setting: Setting) {
        match setting {
            Setting::Commit(interval) => self.commit = interval,
            Setting::StatfsQuantum(interval) => self.statfs_quantum = interval,
            Setting::QuotaQuantum(interval) => self.quota_quantum = interval,
            Setting::Discard(discards) => self.options.discard = discards,
            Setting::PanicOnCorruption(ends) => self.exits_on_withdraw = ends,
            Setting::Journal(jid) => self.options.jid = jid,
            Setting::LocalLocks => self.has_local_locks = true,
            Setting::Submounts(has_submounts) => self.has_submounts = Some(has_submounts),
            Setting::Shared(is_shared) => (self.options.is_nolock, self.is_shared) = (!is_shared, is_shared),
            Setting::LockTable(table) => self.lock_table = Some(table),
            Setting::MemoryBytes(bytes) => self.options.memory_bytes = bytes,
            Setting::NoWait => self.waits_for_quorum = false,
            Setting::Quota(Quota::Off) => self.options.quota = QuotaMode::Off,
            Setting::Quota(Quota::Account) => self.options.quota = QuotaMode::Account,
            Setting::Quota(Quota::On) => self.options.quota = QuotaMode::On,
            Setting::Quota(Quota::Quiet) => self.options.quota = QuotaMode::Quiet,
            Setting::Remount => self.remounts = true,
            Setting::Spectator => self.options.spectator = true,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use fuse::MountFlags;
    use gfs2_fs::QuotaMode;

    use super::{MountRequest, RemountError};

    fn read(words: &str) -> Result<MountRequest, String> {
        let request = MountRequest::parse(&words.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        request.invalid_options.first().map(ToString::to_string).map_or(Ok(request), Err)
    }

    #[test]
    fn parses_the_arguments_of_mount_and_the_tutorial() {
        let request = read("/dev/drbd0 /clustered -o rw,noatime,lockproto=lock_nolock").unwrap();
        assert_eq!((request.flags, request.options.is_nolock), (MountFlags::NOATIME, true));
        let request = read("/dev/sdb1 /mnt -n -o ro,quota=account,commit=5 -t gfs2").unwrap();
        assert_eq!((request.options.quota, request.commit), (QuotaMode::Account, Duration::from_secs(5)));
        assert!(request.options.read_only);
        assert!(read("/dev/sdb1 /mnt -ospectator").unwrap().flags.contains(MountFlags::RDONLY));
    }

    #[test]
    fn remounted_options_reach_the_next_worker() {
        let first = read("/dev/sdb1 /mnt -o noatime,quota=on,lockproto=lock_nolock").unwrap();
        let second = first.remounted("remount,rw,quota=account,discard,commit=7,user_id=0").unwrap();
        assert_eq!((second.flags, second.options.quota), (MountFlags::NOATIME, QuotaMode::Account));
        let third = second.remounted("ro,relatime,errors=panic").unwrap();
        assert_eq!(third.flags, MountFlags::RDONLY | MountFlags::RELATIME);
        let successor = first.remounted(&third.remountable_options()).unwrap();
        assert_eq!((successor.flags, &successor.options), (third.flags, &third.options));
        assert_eq!((successor.commit, successor.exits_on_withdraw), (Duration::from_secs(7), true));
        assert!(matches!(first.remounted("memory=8"), Err(RemountError::Fixed(_))));
    }

    #[test]
    fn a_second_mount_may_differ_only_in_what_the_kernel_applies() {
        let first = read("/dev/sdb1 /mnt -o quota=on").unwrap();
        for options in ["rw", "quota=on,relatime", "nosuid,nodev,acl"] {
            assert!(first.satisfies(options), "{options}");
        }
        for options in ["quota=off", "noatime", "sync", "memory=8", "localflocks"] {
            assert!(!first.satisfies(options), "{options}");
        }
    }

    #[test]
    fn errors_name_the_invalid_option() {
        for (option, message) in [
            ("quoat=on", "unknown mount option `quoat=on`"),
            ("discard=no", "`discard=no`: it takes no value"),
            ("commit=0", "`commit=0`: 1 to 86400 seconds"),
            ("suiddir", "suiddir is unsupported"),
        ] {
            assert!(read(&format!("/dev/sdb1 /mnt -o {option}")).unwrap_err().contains(message), "{option}");
        }
        let mounted = read("/dev/sdb1 /mnt").unwrap();
        assert!(matches!(mounted.remounted("remount,noacl"), Err(RemountError::Option(_))));
    }
}
