//! Options before the command.

use std::path::PathBuf;
use std::time::Duration;

use crate::conversation::Failure;
use crate::patterns::unrecognized;

/// `gluster --version`.
const VERSION: &str =
    concat!("glusterfs 10.3\nLockstep ", env!("CARGO_PKG_VERSION"), ", with the commands of GlusterFS 10.3");

/// The options below, for the manual page.
pub const OPTIONS: &str = "gluster [OPTIONS] [COMMAND]

Without a command, commands are read from standard input, one a line.

 --mode=script          ask nothing
 --xml                  answer in XML
 --wignore              as if new bricks came with `force`
 --timeout=SECONDS      how long an answer may take
 --glusterd-sock=PATH   where glusterd listens
 --version, --help, --print-logdir, --print-statedumpdir
";

/// The exit status then.
const OPTION_UNKNOWN: u8 = 255;

/// How long an answer may take.
const TIMEOUT: Duration = Duration::from_secs(120);

/// What was given.
#[derive(Clone, Debug)]
pub struct Options {
    /// `--mode=script`: nothing is asked.
    pub is_script: bool,
    /// `--xml`.
    pub is_xml: bool,
    /// `--wignore`: new bricks are taken also where it is unwise.
    pub is_forced: bool,
    /// `--glusterd-sock`.
    pub socket: PathBuf,
    /// `--timeout`.
    pub timeout: Duration,
}

impl Options {
    /// Reads them, and leaves the command's words. None, if one of them was all there was to do.
    ///
    /// # Errors
    /// If one is unknown.
    pub fn read(words: &[String]) -> Result<Option<(Self, Vec<String>)>, Failure> {
        let mut options = Self {
            is_script: false,
            is_xml: false,
            is_forced: false,
            socket: gluster_format::management::GLUSTERD_SOCKET.into(),
            timeout: TIMEOUT,
        };
        let mut rest = Vec::new();
        for word in words {
            let Some(option) = word.strip_prefix("--") else {
                rest.push(word.clone());
                continue;
            };
            match option.split_once('=').unwrap_or((option, "")) {
                ("version", _) => return Self::say(VERSION),
                ("help", _) => return Self::say(crate::patterns::OVERVIEW.trim_end_matches('\n')),
                ("print-logdir", _) => return Self::say("/var/log/glusterfs"),
                ("print-statedumpdir", _) => return Self::say("/var/run/gluster"),
                ("xml", _) => options.is_xml = true,
                ("wignore", _) => options.is_forced = true,
                ("mode", "script") => options.is_script = true,
                ("mode", "interactive") => options.is_script = false,
                ("glusterd-sock", path) => options.socket = path.into(),
                ("timeout", seconds) => {
                    let seconds = seconds.parse().ok().filter(|seconds| *seconds > 0);
                    let refused = || Failure::Refused("timeout value should be a positive integer".into());
                    options.timeout = Duration::from_secs(seconds.ok_or_else(refused)?);
                }
                // They are about upstream's own log and its checks of partitions.
                ("log-file" | "log-level" | "nolog" | "wignore-partition" | "inet6", _) => {}
                ("remote-host", _) => {
                    let text = "--remote-host: glusterd takes commands on its own server only";
                    return Err(Failure::Refused(text.into()));
                }
                _ => return Err(unrecognized(&format!("unrecognized option --{option}"), OPTION_UNKNOWN)),
            }
        }
        Ok(Some((options, rest)))
    }

    fn say<T>(text: &str) -> Result<Option<T>, Failure> {
        println!("{text}");
        Ok(None)
    }
}
