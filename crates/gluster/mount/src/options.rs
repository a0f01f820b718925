//! Parses the arguments that mount(8) passes: the volume, the mount point and the option list.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Arg, ArgMatches};
use fuse::MountFlags;
use gluster_connections::management::PORT;
use gluster_connections::volfile::Overrides;
use gluster_mount_options::{Family, Setting, Source, TABLE};
use mount_options::{Effect, Invocation, Mistake};
use tracing::level_filters::LevelFilter;

use crate::handler::Options;

/// The command line of `mount.glusterfs`.
pub fn command_line() -> clap::Command {
    let source = "SERVER[,SERVER...]:/VOLUME[/SUBDIRECTORY], or the absolute path of a volfile";
    let upgrade = Arg::new("upgrade").long("upgrade").value_name("DIRECTORY").exclusive(true);
    mount_options::command("mount.glusterfs", source, &TABLE)
        .arg(upgrade.help("Replace the daemon of this mount with the installed program; takes no other arguments"))
        .about("Mount a GlusterFS volume")
        .long_about(
            "Mount a GlusterFS volume. mount(8) calls this helper for `mount -t glusterfs`.\n\n\
             If the daemon dies it is restarted under the mount, and open files and locks survive. On SIGTERM it \
             unmounts the volume unless it is in use. On SIGUSR1 it writes a statedump to /var/run/gluster.",
        )
}

/// The source argument is neither a volume nor the absolute path of a volfile.
#[derive(Debug, thiserror::Error)]
#[error("`{0}`: a volume is written SERVER:/VOLUME, and a volfile's path begins with `/`")]
pub struct InvalidSource(String);

/// The parsed command line of `mount.glusterfs`: the volume, its volfile servers, the mount point and the
/// mount options.
#[derive(Clone, Debug)]
pub struct MountRequest {
    /// The first argument of mount(8), such as `SERVER:/VOLUME`, as the mount table shows it.
    pub source: String,
    /// The volfile servers, tried in order. Empty if the source is a volfile's path.
    pub servers: Vec<String>,
    /// The volfile to read in place of a source that contains its bricks.
    pub volfile: Option<PathBuf>,
    /// The volfile servers' TCP port.
    pub port: u16,
    /// The address family to try first.
    pub family: Option<Family>,
    /// `secure-mgmt`: whether to use TLS with `glusterd`, if the file `secure-access` should not decide.
    pub secure_management: Option<bool>,
    pub volume: String,
    /// The directory of the volume to mount as the root; empty for the whole volume.
    pub subdirectory: String,
    /// `subdir-mount`, which applies if the source has no subdirectory.
    pub subdirectory_option: String,
    pub directory: PathBuf,
    pub flags: MountFlags,
    /// The SELinux options to pass to mount(2).
    pub labels: Vec<String>,
    pub options: Options,
    pub overrides: Overrides,
    /// `cache-size`: the memory limit for leased names and attributes. 0 disables leases.
    pub cache_bytes: usize,
    /// `copy-threads`.
    pub copy_threads: usize,
    /// `background-qlen`: the most background requests that the kernel keeps outstanding.
    pub background_requests: u16,
    pub congestion_threshold: Option<u16>,
    pub oom_score: Option<i16>,
    pub log_file: Option<PathBuf>,
    pub log_level: LevelFilter,
    /// `defer-connect`: mount even if the volume's root cannot be reached.
    pub defers_connect: bool,
    /// `connect-timeout`, if it is given.
    pub connect_timeout: Option<Duration>,
    /// `_netdev`.
    pub needs_network: bool,
    /// `no-root-squash`: send the pid of an internal client.
    pub is_squash_exempt: bool,
    /// `exclusive`: the directory, relative to the mount's root.
    pub exclusive_directory: Option<String>,
    /// `idmap`.
    pub allows_id_mapping: bool,
    /// `mount -f`: check the arguments, but do not mount.
    pub is_dry: bool,
    /// The invalid mount options. A new mount refuses them, but a daemon that takes over a mount from an
    /// earlier version ignores them.
    pub mistakes: Vec<Mistake>,
}

impl MountRequest {
    /// Interprets the matches of [`command_line`].
    ///
    /// # Errors
    /// If the source is neither a volume nor an absolute path.
    pub fn read(matches: &ArgMatches) -> Result<Self, InvalidSource> {
        let Invocation { source, directory, options, is_fake: is_dry } = Invocation::new(matches);
        let Source { servers, volume, subdirectory } = if source.starts_with('/') {
            Source { servers: Vec::new(), volume: source, subdirectory: "" }
        } else {
            Source::parse(source).ok_or_else(|| InvalidSource(source.to_owned()))?
        };
        let mut request = Self {
            source: source.to_owned(),
            servers: servers.into_iter().map(str::to_owned).collect(),
            volfile: None,
            port: PORT,
            family: None,
            secure_management: None,
            volume: volume.to_owned(),
            subdirectory: String::new(),
            subdirectory_option: String::new(),
            directory: PathBuf::from(directory),
            flags: MountFlags::empty(),
            labels: Vec::new(),
            options: Options {
                attribute_timeout: Duration::from_secs(1),
                entry_timeout: Duration::from_secs(1),
                negative_timeout: Duration::ZERO,
                gid_timeout: Duration::from_secs(5),
                has_acl: false,
                has_labels: false,
                has_capabilities: false,
                has_32_bit_inodes: false,
                has_gfid_directory: false,
                direct_io: false,
                lists_attributes: true,
                allows_partial_listings: false,
                has_stable_offsets: false,
                has_local_locks: false,
                inodes_max: 64 << 10,
            },
            overrides: Overrides::default(),
            defers_connect: false,
            connect_timeout: None,
            needs_network: options.split(',').any(|option| option == "_netdev"),
            is_squash_exempt: false,
            exclusive_directory: None,
            allows_id_mapping: false,
            is_dry,
            cache_bytes: supervisor::mount::memory_budget(80 << 20, 16) as usize,
            copy_threads: std::thread::available_parallelism().map_or(0, |cores| (cores.get() - 1).min(4)),
            background_requests: 64,
            congestion_threshold: None,
            oom_score: None,
            log_file: None,
            log_level: LevelFilter::INFO,
            mistakes: Vec::new(),
        };
        for effect in TABLE.read(&options) {
            match effect {
                Ok(Effect::Flag(flag, sets)) => request.flags.set(flag, sets),
                Ok(Effect::Label(label)) => request.labels.push(label),
                Ok(Effect::Own(setting)) => request.apply(setting),
                Err(mistake) => request.mistakes.push(mistake),
            }
        }
        request.subdirectory =
            if subdirectory.is_empty() { &request.subdirectory_option } else { subdirectory }.to_owned();
        request.options.has_capabilities |= request.options.has_labels;
        Ok(request)
    }

    /// The request for the snapshot that the source may mean.
    pub fn for_snapshot(&self) -> Option<Self> {
        let (volume, below) = Source::parse(&self.source)?.snapshot()?;
        let subdirectory = if below.is_empty() { &self.subdirectory_option } else { below };
        Some(Self { volume, subdirectory: subdirectory.to_owned(), ..self.clone() })
    }

    /// Resolves the mount point and the log file against the directory `base`, if they are relative paths.
    pub fn relative_to(self, base: &Path) -> Self {
        Self {
            directory: base.join(self.directory),
            log_file: self.log_file.map(|file| base.join(file)),
            ..self
        }
    }

    fn apply(&mut self, setting: Setting) {
        match setting {
            Setting::Acl(is_on) => self.options.has_acl = is_on,
            Setting::AttributeTimeout(time) => self.options.attribute_timeout = time,
            Setting::BackgroundRequests(count) => self.background_requests = count,
            // Like upstream, never fetch a volfile instead of the one that the source names.
            Setting::BackupServers(_) if self.servers.is_empty() => {}
            Setting::BackupServers(servers) => self.servers.extend(servers),
            Setting::CacheBytes(bytes) => self.cache_bytes = bytes,
            Setting::Capabilities(is_on) => self.options.has_capabilities = is_on,
            Setting::CongestionThreshold(count) => self.congestion_threshold = Some(count),
            Setting::ConnectTimeout(time) => self.connect_timeout = Some(time),
            Setting::CopyThreads(count) => self.copy_threads = count.into(),
            Setting::DeferConnect => self.defers_connect = true,
            Setting::DirectIo(is_on) => self.options.direct_io = is_on,
            Setting::EntryTimeout(time) => self.options.entry_timeout = time,
            Setting::Exclusive(path) => self.exclusive_directory = Some(path),
            Setting::GfidDirectory => self.options.has_gfid_directory = true,
            Setting::GroupTimeout(time) => self.options.gid_timeout = time,
            Setting::IdMapping(is_on) => self.allows_id_mapping = is_on,
            Setting::Ino32 => self.options.has_32_bit_inodes = true,
            Setting::InodesMax(count) => self.options.inodes_max = count,
            Setting::LogFile(path) => self.log_file = Some(path.into()),
            Setting::LogLevel(name) => self.log_level = logging::parse_level(&name).unwrap_or(self.log_level),
            Setting::NegativeTimeout(time) => self.options.negative_timeout = time,
            Setting::OomScore(score) => self.oom_score = Some(score),
            Setting::LocalLocks => self.options.has_local_locks = true,
            Setting::StableOffsets => self.options.has_stable_offsets = true,
            Setting::PartialListings(is_on) => self.options.allows_partial_listings = is_on,
            Setting::Port(port) => self.port = port,
            Setting::ReadDirPlus(is_on) => self.options.lists_attributes = is_on,
            Setting::SecureManagement(is_on) => self.secure_management = Some(is_on),
            Setting::SeLinux(is_on) => self.options.has_labels = is_on,
            Setting::ServerFamily(family) => self.family = Some(family),
            Setting::SquashExempt(is_on) => self.is_squash_exempt = is_on,
            Setting::Subdirectory(path) => self.subdirectory_option = path,
            Setting::TopTranslator(name) => self.overrides.top = Some(name),
            Setting::Translator(option) => self.overrides.options.push(option),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(words: &[&str]) -> Result<MountRequest, InvalidSource> {
        MountRequest::read(&cli::matches(command_line(), words, 1))
    }

    #[test]
    fn the_tutorials_line_in_fstab() {
        let request =
            read(&["gluster-00:/webData", "/srv", "-o", "rw,_netdev,backup-volfile-servers=b:c"]).unwrap();
        assert_eq!(request.servers, ["gluster-00", "b", "c"]);
        assert_eq!((&*request.volume, &*request.subdirectory), ("webData", ""));
        let request =
            read(&["a,b:vol/some/where", "/srv", "-o", "ro,noatime,attribute-timeout=0.5"]).unwrap();
        assert_eq!((&*request.volume, &*request.subdirectory), ("vol", "some/where"));
        assert_eq!(read(&["/etc/glusterfs/v.vol", "/srv"]).unwrap().servers, [""; 0]);
        assert!(request.flags.contains(MountFlags::RDONLY | MountFlags::NOATIME));
        assert_eq!(request.options.attribute_timeout, Duration::from_millis(500));
    }

    #[test]
    fn the_options_of_removed_modes_are_accepted() {
        let options = "defer-entries,defer-entries-after=3,io_uring,request-threads=4";
        assert!(read(&["a:/v", "/srv", "-o", options]).unwrap().mistakes.is_empty());
    }

    #[test]
    fn the_source_wins_over_options() {
        let below = |source| read(&[source, "/srv", "-o", "subdir-mount=/option"]).unwrap().subdirectory;
        assert_eq!([below("a:/v"), below("a:/v/source")], ["/option", "source"]);
        assert_eq!(read(&["/v.vol", "/srv", "-o", "backup-volfile-servers=b"]).unwrap().servers, [""; 0]);
    }

    #[test]
    fn invalid_arguments_are_reported() {
        assert!(
            read(&["webData", "/srv"]).unwrap_err().to_string().starts_with("`webData`: a volume is written")
        );
        let request = read(&["a:/v", "/srv", "-o", "wrom,worm,server-port=x,acl"]).unwrap();
        assert!(matches!(
            request.mistakes[..],
            [Mistake::Unknown(_), Mistake::Unsupported(_), Mistake::Value { .. }]
        ));
        assert!(request.options.has_acl);
    }
}
