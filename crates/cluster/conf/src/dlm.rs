//! dlm.conf(5): the options of `dlm_controld`, and its fence devices.

mod arguments;
mod devices;
mod options;

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use conf::{Files, ReadError, Sources, nearest};

pub use arguments::{DlmArguments, dlm_controld_command_line};
pub use devices::{DlmFenceAgent, DlmFencing};
use options::{DLM_OPTIONS, DlmOption};

/// The path of `dlm_controld`'s configuration file, which is optional.
pub const DLM_CONF: &str = "/etc/dlm/dlm.conf";

/// The kernel DLM's port (`DLM_DEFAULT_TCP_PORT`).
pub const DLM_PORT: u16 = 21064;

/// Why the lock manager's settings cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DlmConfError {
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A setting is unknown, invalid or unsupported.
    #[error("{0}")]
    Setting(String),
}

/// The error that `protocol=detect` results in SCTP.
#[derive(Debug, thiserror::Error)]
#[error(
    "corosync.conf sets totem.rrp_mode, so protocol=detect selects SCTP, which is unsupported; set protocol=tcp in /etc/dlm/dlm.conf on all nodes"
)]
pub struct SctpDetected;

/// The settings from dlm.conf and the command line. The fields have the options' names.
#[derive(Clone, Debug)]
pub struct DlmSettings {
    pub daemon_debug: bool,
    pub foreground: bool,
    pub debug_logfile: bool,
    pub plock_debug: bool,
    /// `protocol` is `tcp`. With `detect`, Corosync's `rrp_mode` decides.
    pub is_tcp_forced: bool,
    pub port: u16,
    pub post_join_delay: Duration,
    pub enable_fencing: bool,
    pub enable_concurrent_fencing: bool,
    pub enable_startup_fencing: bool,
    pub repeat_failed_fencing: bool,
    pub enable_quorum_fencing: bool,
    pub enable_quorum_lockspace: bool,
    pub fencing: DlmFencing,
}

impl Default for DlmSettings {
    fn default() -> Self {
        Self {
            daemon_debug: false,
            foreground: false,
            debug_logfile: false,
            plock_debug: false,
            is_tcp_forced: false,
            port: DLM_PORT,
            post_join_delay: Duration::from_secs(30),
            enable_fencing: true,
            enable_concurrent_fencing: false,
            enable_startup_fencing: true,
            repeat_failed_fencing: true,
            enable_quorum_fencing: true,
            enable_quorum_lockspace: true,
            fencing: DlmFencing::default(),
        }
    }
}

impl DlmSettings {
    /// Reads the file at `path`, if there is one. `overrides` are the names and values of the command line's
    /// options, which replace those in the file.
    ///
    /// # Errors
    /// If the file is unreadable, or a setting is unknown, invalid or unsupported.
    pub fn read(files: &dyn Files, path: &Path, overrides: &[(&str, &str)]) -> Result<Self, DlmConfError> {
        let mut settings = Self::default();
        let mut sources = Sources::new();
        match sources.read(files, path) {
            Ok(file) => settings.parse(sources.text(file), path, overrides).map_err(DlmConfError::Setting)?,
            Err(ReadError::System { source, .. }) if source.kind() == ErrorKind::NotFound => {}
            Err(why) => return Err(why.into()),
        }
        for (name, value) in overrides {
            let option = DlmOption::find(name).ok_or_else(|| format!("unknown option `{name}`"));
            option
                .and_then(|option| option.apply(Some(value), &mut settings))
                .map_err(DlmConfError::Setting)?;
        }
        settings.foreground |=
            settings.daemon_debug && overrides.iter().any(|(name, _)| *name == "daemon_debug");
        Ok(settings)
    }

    /// Checks the transport that results from Corosync's `totem.rrp_mode`. As in the original, the number of links
    /// has no influence.
    ///
    /// # Errors
    /// If nodes with the kernel's DLM would use SCTP.
    pub fn check_transport(&self, rrp_mode: Option<&str>) -> Result<(), SctpDetected> {
        if self.is_tcp_forced || rrp_mode.is_none_or(|mode| mode == "none") {
            Ok(())
        } else {
            Err(SctpDetected)
        }
    }

    /// An error names the line without showing it, because a fence device's can have a password.
    fn parse(&mut self, text: &str, path: &Path, overrides: &[(&str, &str)]) -> Result<(), String> {
        for (number, line) in (1..).zip(text.lines().map(str::trim_end)) {
            if line.contains('\r') {
                return Err(format!(
                    "{}:{number}: lines must end with LF, not with CR alone",
                    path.display()
                ));
            }
            if !line.is_empty() && !line.trim_start().starts_with('#') {
                self.parse_line(line, overrides)
                    .map_err(|why| format!("{}:{number}: {why}", path.display()))?;
            }
        }
        Ok(())
    }

    fn parse_line(&mut self, line: &str, overrides: &[(&str, &str)]) -> Result<(), String> {
        let (key, rest) = line.split_at(line.find([' ', '\t', '=']).unwrap_or(line.len()));
        let words: Vec<&str> = rest.split_whitespace().collect();
        let unsupported = |what: &str, why: &str| Err(format!("{what} is unsupported: {why}"));
        match key {
            _ if line.starts_with(char::is_whitespace) => Err(
                "the original dlm_controld ignores indented lines; remove the indentation or the line, on all nodes".to_owned(),
            ),
            _ if devices::KEYWORDS.contains(&key) => self.fencing.parse_line(key, &words),
            "lockspace" => match words.iter().skip(1).find(|word| **word != "nodir=0") {
                Some(word) => unsupported(word, "every lockspace has a resource directory"),
                None => Ok(()),
            },
            "master" => unsupported("`master`", "all members have the same weight in the resource directory"),
            "node" => match words.iter().find(|word| !word.starts_with("id=") && **word != "mark=0") {
                Some(word) => unsupported(word, "the DLM's sockets are not marked"),
                None => Ok(()),
            },
            _ if overrides.iter().any(|(name, _)| *name == key) => Ok(()),
            _ => {
                let Some(option) = DlmOption::find(key) else {
                    let names = DLM_OPTIONS.iter().map(DlmOption::name).chain(devices::KEYWORDS);
                    let hint =
                        nearest(key, names).map(|name| format!("; did you mean `{name}`?"));
                    return Err(format!("unknown option `{key}`{}", hint.unwrap_or_default()));
                };
                let value = rest.split('#').next().unwrap_or_default().trim();
                let value = value.strip_prefix('=').unwrap_or(value).trim_start();
                option.apply(Some(value).filter(|value| !value.is_empty()), self)
            }
        }
    }
}
