//! The administrator's settings: a file of `NAME=value` lines, overridden by the environment.

use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;

/// The file with the logging settings of all daemons. Environment variables alone would not do, because
/// mount(8) starts daemons with its caller's environment.
const FILE: &str = "/etc/lockstep/log.conf";

const FILTER: &str = "LOCKSTEP_LOG";
const TARGET: &str = "LOCKSTEP_LOG_TARGET";
const FORMAT: &str = "LOCKSTEP_LOG_FORMAT";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Target {
    Journal,
    File,
    Stderr,
    Kernel,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Format {
    #[default]
    Text,
    Json,
}

#[derive(Default)]
pub struct Settings {
    pub filter: Option<Targets>,
    pub target: Option<Target>,
    pub format: Format,
    /// Descriptions of invalid settings. They are only logged, because a typo here must not keep storage from
    /// starting.
    pub errors: Vec<String>,
}

/// The error for a name that is not a log level.
#[derive(Debug, thiserror::Error)]
#[error("expected TRACE, DEBUG, INFO, WARNING, ERROR, CRITICAL or NONE")]
pub struct InvalidLevel;

/// Why a `NAME=value` logging setting is invalid and therefore ignored.
#[derive(Debug, thiserror::Error)]
enum InvalidSetting {
    #[error("expected {FILTER}, {TARGET} or {FORMAT}")]
    Name,
    #[error(transparent)]
    Level(#[from] InvalidLevel),
    #[error("expected auto, journal or file")]
    Target,
    #[error("expected text or json")]
    Format,
}

impl Settings {
    pub fn load() -> Self {
        let mut settings = match std::fs::read_to_string(FILE) {
            Ok(text) => Self::parse(&text),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Self::default(),
            Err(error) => Self { errors: vec![format!("{FILE}: {error}")], ..Self::default() },
        };
        for name in [FILTER, TARGET, FORMAT] {
            if let Ok(value) = std::env::var(name)
                && let Err(error) = settings.set(name, &value)
            {
                settings.errors.push(format!("{name}={value}: {error}"));
            }
        }
        settings
    }

    fn parse(text: &str) -> Self {
        let mut settings = Self::default();
        let lines = (1..).zip(text.lines().map(str::trim));
        for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
            let (name, value) = line.split_once('=').unwrap_or((line, ""));
            if let Err(error) = settings.set(name.trim(), value.trim().trim_matches(['"', '\''])) {
                settings.errors.push(format!("{FILE}:{number}: {line}: {error}"));
            }
        }
        settings
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), InvalidSetting> {
        match (name, value) {
            (FILTER, _) => self.filter = Some(parse_filter(value)?),
            (TARGET, "auto") => self.target = None,
            (TARGET, "journal") => self.target = Some(Target::Journal),
            (TARGET, "file") => self.target = Some(Target::File),
            (TARGET, _) => return Err(InvalidSetting::Target),
            (FORMAT, "text") => self.format = Format::Text,
            (FORMAT, "json") => self.format = Format::Json,
            (FORMAT, _) => return Err(InvalidSetting::Format),
            _ => return Err(InvalidSetting::Name),
        }
        Ok(())
    }
}

/// Parses `LEVEL,MODULE=LEVEL,…`. The parser of `Targets` would take a misspelt level for a module and log
/// nothing.
fn parse_filter(text: &str) -> Result<Targets, InvalidLevel> {
    text.split(',').try_fold(Targets::new().with_default(LevelFilter::INFO), |filter, part| {
        Ok(match part.split_once('=') {
            Some((module, level)) => filter.with_target(module, parse_level(level)?),
            None => filter.with_default(parse_level(part)?),
        })
    })
}

/// Parses a level in GlusterFS's or `tracing`'s spelling, in any case.
///
/// # Errors
/// If the name is not a level. The error lists the valid ones.
pub fn parse_level(name: &str) -> Result<LevelFilter, InvalidLevel> {
    Ok(match name.to_ascii_lowercase().as_str() {
        "trace" => LevelFilter::TRACE,
        "debug" => LevelFilter::DEBUG,
        "info" => LevelFilter::INFO,
        "warn" | "warning" => LevelFilter::WARN,
        "error" | "critical" => LevelFilter::ERROR,
        "off" | "none" => LevelFilter::OFF,
        _ => return Err(InvalidLevel),
    })
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::{Format, Settings};

    #[test]
    fn an_invalid_line_is_reported_and_the_others_apply() {
        let settings = Settings::parse(
            "# logs\nLOCKSTEP_LOG=WARNING,fuse=debug\nLOCKSTEP_LOG=debgu\nLOCKSTEP_LOG_FORMAT = \"json\"\n",
        );
        assert_eq!((settings.format, settings.errors.len()), (Format::Json, 1));
        assert!(settings.errors[0].contains("log.conf:3: LOCKSTEP_LOG=debgu: expected TRACE"));
        let filter = settings.filter.unwrap();
        assert!(filter.would_enable("fuse::ring", &Level::DEBUG) && !filter.would_enable("x", &Level::INFO));
    }
}
