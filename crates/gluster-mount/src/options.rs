//! What mount(8) passes on: a volume, a directory, and a list of options.

use std::path::{Path, PathBuf};
use std::time::Duration;

use fuse::{FLAGS, MountFlags};

use tracing::level_filters::LevelFilter;

use crate::handler::Options;
use crate::management::PORT;

/// How `mount.glusterfs` is called.
pub const USAGE: &str = "\
Mount a GlusterFS volume

Usage: mount.glusterfs SERVER[,SERVER…]:/VOLUME[/DIRECTORY] DIRECTORY [-o OPTION[,OPTION…]]
       mount.glusterfs VOLFILE DIRECTORY [-o OPTION[,OPTION…]]
       mount.glusterfs --upgrade DIRECTORY

A daemon that dies is restarted under the mount; open files and locks go on. --upgrade replaces it
by the program that is installed now. SIGTERM unmounts the volume unless it is in use.

mount(8) calls it for `mount -t glusterfs`. Options beside those that mount(8) knows:

  backup-volfile-servers=SERVER:SERVER…
                            ask these what the volume is made of if the first server does not answer
  cache-size=MIB            memory for names and attributes under leases, which Lockstep's bricks
                            grant (128); with 0, or other bricks, the next three options apply
  attribute-timeout=SECONDS believe attributes for so long (1)
  entry-timeout=SECONDS     believe names for so long (1)
  negative-timeout=SECONDS  believe for so long that there is no such name (0)
  direct-io-mode=yes        read and write past the kernel's cache
  lru-limit=NUMBER          unused inodes that the kernel may keep, from Linux 6.18 on; 0: any (65536)
  log-file=FILE             write messages there (/var/log/glusterfs/DIRECTORY.log)
  log-level=LEVEL           TRACE, DEBUG, INFO, WARNING, ERROR or NONE (INFO)
  server-port=PORT          where the servers' glusterd listens (24007)
  acl                       keep to access lists, and let them be seen and changed
  capability                programs may have capabilities from their files; each write takes longer
  selinux                   the same, and files have SELinux's labels
";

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
    #[error("a volume and a directory are needed")]
    Operands,
    #[error("`{0}`: a volume is written SERVER:/VOLUME, and a volfile's path begins with `/`")]
    Source(String),
    #[error("unknown option `{0}`")]
    Unknown(String),
    #[error("option `{option}`: {expected}")]
    Value { option: String, expected: &'static str },
}

impl Request {
    /// From the words after the program's name.
    ///
    /// # Errors
    /// `Mistake`.
    pub fn read(words: &[String]) -> Result<Self, Mistake> {
        let (mut operands, mut options) = (Vec::new(), Vec::new());
        let (mut words, mut is_dry) = (words.iter(), false);
        while let Some(word) = words.next() {
            match word.as_str() {
                "-o" => options.extend(words.next().ok_or(Mistake::Operands)?.split(',')),
                // mount(8) passes these on, and they say nothing new.
                "-t" | "-N" => drop(words.next()),
                "-n" | "-s" | "-v" | "-w" => {}
                "-f" => is_dry = true,
                "-r" => options.push("ro"),
                switch if switch.starts_with('-') => return Err(Mistake::Unknown(switch.to_owned())),
                _ => operands.push(word),
            }
        }
        let [source, directory] = operands[..] else { return Err(Mistake::Operands) };
        let (servers, volume, below) = if source.starts_with('/') {
            (Vec::new(), source.as_str(), "")
        } else {
            let parts = source.rsplit_once(':').map(|(servers, path)| {
                let path = path.trim_start_matches('/');
                (servers, path.split_once('/').unwrap_or((path, "")))
            });
            match parts {
                Some((servers, (volume, below))) if !servers.is_empty() && !volume.is_empty() => {
                    (servers.split(',').map(str::to_owned).collect(), volume, below)
                }
                _ => return Err(Mistake::Source(source.clone())),
            }
        };
        let mut request = Self {
            source: source.clone(),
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
        options
            .into_iter()
            .filter(|option| !option.is_empty())
            .try_for_each(|option| request.take(option))?;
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
        let seconds = || {
            let seconds = value.parse::<f64>().ok().and_then(|value| Duration::try_from_secs_f64(value).ok());
            seconds.ok_or_else(|| expected("a number of seconds"))
        };
        match name {
            "backup-volfile-servers" | "backupvolfile-server" => {
                self.servers.extend(value.split(':').filter(|server| !server.is_empty()).map(str::to_owned));
            }
            "cache-size" => {
                self.cache_bytes =
                    usize::from(value.parse::<u16>().map_err(|_| expected("a number of MiB, up to 65535"))?)
                        << 20
            }
            "attribute-timeout" => self.options.attributes = seconds()?,
            "entry-timeout" => self.options.names = seconds()?,
            "negative-timeout" => self.options.missing = seconds()?,
            "direct-io-mode" => {
                self.options.past_cache = match value {
                    "yes" | "enable" | "on" | "true" => true,
                    "no" | "disable" | "off" | "false" | "auto" => false,
                    _ => return Err(expected("yes or no")),
                };
            }
            "lru-limit" => {
                self.options.inodes_max = value.parse().map_err(|_| expected("a number of inodes"))?
            }
            "acl" => self.options.has_acl = true,
            "selinux" => (self.options.has_labels, self.options.has_capabilities) = (true, true),
            "capability" => self.options.has_capabilities = true,
            "log-file" if !value.is_empty() => self.log_file = Some(PathBuf::from(value)),
            "log-level" => {
                self.log_level = logging::parse_level(value)
                    .map_err(|_| expected("TRACE, DEBUG, INFO, WARNING, ERROR or NONE"))?;
            }
            "server-port" => self.port = value.parse().map_err(|_| expected("a port"))?,
            name if ACCEPTED.contains(&name) => {}
            _ => return Err(Mistake::Unknown(option.to_owned())),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(words: &[&str]) -> Result<Request, Mistake> {
        Request::read(&words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>())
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
        assert_eq!(read(&["a:/"]).unwrap_err(), Mistake::Operands);
        assert_eq!(read(&["a:/v", "/srv", "-o", "worm=1"]).unwrap_err(), Mistake::Unknown("worm=1".into()));
        assert!(matches!(read(&["a:/v", "/srv", "-o", "server-port=x"]), Err(Mistake::Value { .. })));
    }
}
