//! What mount(8) passes on: a volume, a directory, and a list of options.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Arg, ArgMatches};
use cli::mount::{Invocation, MountOption, set};
use fuse::{FLAGS, MountFlags};
use tracing::level_filters::LevelFilter;

use crate::handler::Options;
use crate::management::PORT;

/// The command line of `mount.glusterfs`.
pub fn command_line() -> clap::Command {
    let source = "SERVER[,SERVER...]:/VOLUME[/SUBDIRECTORY], or the absolute path of a volfile";
    let upgrade = Arg::new("upgrade").long("upgrade").value_name("DIRECTORY").exclusive(true);
    cli::mount::command("mount.glusterfs", source, OPTIONS, ACCEPTED)
        .arg(upgrade.help("Replace the daemon of this mount with the installed program; takes no other arguments"))
        .about("Mount a GlusterFS volume")
        .long_about(
            "Mount a GlusterFS volume. mount(8) calls this helper for `mount -t glusterfs`.\n\n\
             If the daemon dies it is restarted under the mount, and open files and locks survive. On SIGTERM it \
             unmounts the volume unless it is in use.",
        )
}

type Row = MountOption<Request>;

const OPTIONS: &[Row] = &[
    Row::new(
        "backup-volfile-servers=SERVER:SERVER...",
        "Servers to ask if the first does not answer",
        add_servers,
    ),
    Row::new("backupvolfile-server=SERVER", "Older spelling of backup-volfile-servers", add_servers),
    Row::new(
        "cache-size=MIB",
        "Memory for names and attributes cached under the leases of Lockstep's bricks (default 128); 0 turns \
         leases off",
        |request, value| {
            let mib = value.parse::<u16>().map_err(|_| "a number of MiB, up to 65535")?;
            set(&mut request.cache_bytes, usize::from(mib) << 20)
        },
    ),
    Row::new(
        "attribute-timeout=SECONDS",
        "Without leases, cache attributes this long (default 1)",
        |request, value| set(&mut request.options.attributes, seconds(value)?),
    ),
    Row::new(
        "entry-timeout=SECONDS",
        "Without leases, cache names this long (default 1)",
        |request, value| set(&mut request.options.names, seconds(value)?),
    ),
    Row::new(
        "negative-timeout=SECONDS",
        "Without leases, cache failed lookups this long (default 0)",
        |request, value| set(&mut request.options.missing, seconds(value)?),
    ),
    Row::new("direct-io-mode=yes|no", "Bypass the page cache (default no)", |request, value| match value {
        "yes" | "enable" | "on" | "true" => set(&mut request.options.past_cache, true),
        "no" | "disable" | "off" | "false" | "auto" => set(&mut request.options.past_cache, false),
        _ => Err("yes or no"),
    }),
    Row::new(
        "lru-limit=NUMBER",
        "Unused inodes the kernel may keep, on Linux 6.18 or later (default 65536); 0 is unlimited",
        |request, value| {
            set(&mut request.options.inodes_max, value.parse().map_err(|_| "a number of inodes")?)
        },
    ),
    Row::new("log-file=FILE", "Log here (default /var/log/glusterfs/DIRECTORY.log)", |request, value| {
        match value {
            "" => Err("a file name"),
            _ => set(&mut request.log_file, Some(value.into())),
        }
    }),
    Row::new(
        "log-level=LEVEL",
        "TRACE, DEBUG, INFO (the default), WARNING, ERROR or NONE",
        |request, value| {
            let level = logging::parse_level(value);
            request.log_level = level.map_err(|_| "TRACE, DEBUG, INFO, WARNING, ERROR or NONE")?;
            Ok(())
        },
    ),
    Row::new("server-port=PORT", "Port of the servers' glusterd (default 24007)", |request, value| {
        set(&mut request.port, value.parse().map_err(|_| "a port")?)
    }),
    Row::new("acl", "Enable POSIX access control lists", |request, _| {
        set(&mut request.options.has_acl, true)
    }),
    Row::new("capability", "Enable file capabilities; slows every write", |request, _| {
        set(&mut request.options.has_capabilities, true)
    }),
    Row::new("selinux", "Enable SELinux labels and file capabilities", |request, _| {
        (request.options.has_labels, request.options.has_capabilities) = (true, true);
        Ok(())
    }),
];

fn add_servers(request: &mut Request, list: &str) -> Result<(), &'static str> {
    request.servers.extend(list.split(':').filter(|server| !server.is_empty()).map(str::to_owned));
    Ok(())
}

fn seconds(value: &str) -> Result<Duration, &'static str> {
    value.parse().ok().and_then(|value| Duration::try_from_secs_f64(value).ok()).ok_or("a number of seconds")
}

/// Options of the original that change nothing here.
const ACCEPTED: &[&str] = &[
    "_netdev",
    "defaults",
    "auto",
    "noauto",
    "user",
    "nouser",
    "users",
    "nofail",
    "async",
    "volume-name",
    "transport",
    "fetch-attempts",
    "background-qlen",
    "congestion-threshold",
    "event-history",
    "fopen-keep-cache",
    "gid-timeout",
    "invalidate-limit",
    "mem-accounting",
    "oom-score-adj",
    "process-name",
    "reader-thread-count",
    "resolve-gids",
    "use-readdirp",
    "volfile-check",
    "auto-invalidation",
    "localtime-logging",
    "global-threading",
    "iversion",
    "noiversion",
    "lazytime",
    "nolazytime",
];

/// Everything that was asked for.
#[derive(Clone, Debug)]
pub struct Request {
    /// As mount tables show it.
    pub source: String,
    /// Who is asked what the volume is made of, one after the other; without any the source is a volfile.
    pub servers: Vec<String>,
    /// Where they listen.
    pub port: u16,
    pub volume: String,
    /// The directory of the volume that is to be its root here.
    pub below: String,
    /// Where it is to appear.
    pub directory: PathBuf,
    pub flags: MountFlags,
    pub options: Options,
    /// `cache-size`.
    pub cache_bytes: usize,
    pub log_file: Option<PathBuf>,
    pub log_level: LevelFilter,
    /// `mount -f`: everything but mounting.
    pub is_dry: bool,
}

/// A mistake in the command line.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Mistake {
    #[error("`{0}`: a volume is written SERVER:/VOLUME, and a volfile's path begins with `/`")]
    Source(String),
    #[error("unknown option `{0}`")]
    Unknown(String),
    #[error("option `{option}`: {expected}")]
    Value { option: String, expected: &'static str },
}

impl Request {
    /// From the matches of [`command_line`].
    ///
    /// # Errors
    /// `Mistake`.
    pub fn read(matches: &ArgMatches) -> Result<Self, Mistake> {
        let Invocation { source, directory, options, is_fake: is_dry } = Invocation::new(matches);
        let (servers, volume, below) = if source.starts_with('/') {
            (Vec::new(), source, "")
        } else {
            let parts = source.rsplit_once(':').map(|(servers, path)| {
                let path = path.trim_start_matches('/');
                (servers, path.split_once('/').unwrap_or((path, "")))
            });
            match parts {
                Some((servers, (volume, below))) if !servers.is_empty() && !volume.is_empty() => {
                    (servers.split(',').map(str::to_owned).collect(), volume, below)
                }
                _ => return Err(Mistake::Source(source.to_owned())),
            }
        };
        let mut request = Self {
            source: source.to_owned(),
            servers,
            port: PORT,
            volume: volume.to_owned(),
            below: below.to_owned(),
            directory: PathBuf::from(directory),
            flags: MountFlags::empty(),
            options: Options {
                attributes: Duration::from_secs(1),
                names: Duration::from_secs(1),
                missing: Duration::ZERO,
                has_acl: false,
                has_labels: false,
                has_capabilities: false,
                past_cache: false,
                inodes_max: 64 << 10,
            },
            is_dry,
            cache_bytes: 128 << 20,
            log_file: None,
            log_level: LevelFilter::INFO,
        };
        options.split(',').filter(|option| !option.is_empty()).try_for_each(|option| request.take(option))?;
        Ok(request)
    }

    /// The same with relative paths resolved against `base`.
    pub fn relative_to(self, base: &Path) -> Self {
        Self {
            directory: base.join(self.directory),
            log_file: self.log_file.map(|file| base.join(file)),
            ..self
        }
    }

    fn take(&mut self, option: &str) -> Result<(), Mistake> {
        if let Some((_, flag, sets)) = FLAGS.iter().find(|(word, ..)| *word == option) {
            self.flags.set(*flag, *sets);
            return Ok(());
        }
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let expected = |expected| Mistake::Value { option: option.to_owned(), expected };
        match cli::find(OPTIONS, name) {
            Some(row) => (row.action)(self, value).map_err(expected)?,
            None if ACCEPTED.contains(&name) => {}
            _ => return Err(Mistake::Unknown(option.to_owned())),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(words: &[&str]) -> Result<Request, Mistake> {
        Request::read(&cli::matches(command_line(), words, 1))
    }

    #[test]
    fn the_tutorials_line_in_fstab() {
        let request =
            read(&["gluster-00:/webData", "/srv", "-o", "rw,_netdev,backup-volfile-servers=b:c"]).unwrap();
        assert_eq!(request.servers, ["gluster-00", "b", "c"]);
        assert_eq!((&*request.volume, &*request.below), ("webData", ""));
        let request =
            read(&["a,b:vol/some/where", "/srv", "-o", "ro,noatime,attribute-timeout=0.5"]).unwrap();
        assert_eq!((&*request.volume, &*request.below), ("vol", "some/where"));
        assert_eq!(read(&["/etc/glusterfs/v.vol", "/srv"]).unwrap().servers, [""; 0]);
        assert!(request.flags.contains(MountFlags::RDONLY | MountFlags::NOATIME));
        assert_eq!(request.options.attributes, Duration::from_millis(500));
    }

    #[test]
    fn mistakes_are_told() {
        assert_eq!(read(&["webData", "/srv"]).unwrap_err(), Mistake::Source("webData".into()));
        assert_eq!(read(&["a:/v", "/srv", "-o", "worm=1"]).unwrap_err(), Mistake::Unknown("worm=1".into()));
        assert!(matches!(read(&["a:/v", "/srv", "-o", "server-port=x"]), Err(Mistake::Value { .. })));
    }
}
