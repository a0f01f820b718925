//! The lab's event log: one JSON line for each fault, heal, boot and shutdown, in the order in which they
//! took effect.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::error::{Context, Error, Result};
use crate::layout::Lab;

/// The type of an event, which determines the meaning of [`Event::words`].
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum EventKind {
    /// A fault was injected. The event's arguments are those of the `lockstep lab fault` command that
    /// injected it.
    Fault,
    /// A fault was healed. The event's arguments are those of the `lockstep lab fault` command that healed
    /// it.
    Heal,
    /// A lab server has booted. The event's only argument is the server's name.
    Boot,
    /// A lab server shut down cleanly. The event's arguments are the server's name and `reboot` or
    /// `poweroff`.
    Shutdown,
    /// A fault scenario started. The event's arguments are the scenario's file and its seed.
    Play,
}

/// One line of the lab's event log, such as a fault or a boot.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Event {
    /// The host's wall clock time just after the logged event, such as a fault or a boot, took effect, in
    /// nanoseconds since the Unix epoch.
    pub at_unix_ns: u64,
    pub event: EventKind,
    /// The event's arguments, as described for each [`EventKind`].
    pub words: Vec<String>,
}

/// Returns the path of the lab's event log.
pub fn path(lab: &Lab) -> PathBuf {
    lab.state_dir().join("events.jsonl")
}

/// Returns the wall clock time in nanoseconds since the Unix epoch.
pub fn now_unix_ns() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// Appends an event. Needs no lock, because each line is a single `O_APPEND` write.
pub fn append<W: AsRef<str>>(lab: &Lab, event: EventKind, words: &[W]) -> Result<()> {
    let words = words.iter().map(|word| word.as_ref().to_owned()).collect();
    let path = path(lab);
    let write = || -> io::Result<()> {
        fs::create_dir_all(lab.state_dir())?;
        let mut file = File::options().create(true).append(true).open(&path)?;
        let mut line = serde_json::to_vec(&Event { at_unix_ns: now_unix_ns(), event, words })?;
        line.push(b'\n');
        file.write_all(&line)
    };
    write().context(|| format!("write {}", path.display()))
}

/// Reads all events. A lab without a log has none.
pub fn read(lab: &Lab) -> Result<Vec<Event>> {
    let path = path(lab);
    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        read => read.context(|| format!("read {}", path.display()))?,
    };
    parse(&text).map_err(|(line, error)| Error::refused(format!("{}:{line}: {error}", path.display())))
}

/// Parses a log, ignoring an unterminated last line, which is still being written. An error carries the line
/// number.
fn parse(text: &str) -> std::result::Result<Vec<Event>, (usize, serde_json::Error)> {
    let whole = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    whole
        .enumerate()
        .map(|(index, line)| serde_json::from_str(line).map_err(|error| (index + 1, error)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Event, EventKind, parse};

    #[test]
    fn the_line_format_is_stable() {
        let line = r#"{"at_unix_ns":1785000000000000001,"event":"fault","words":["power-cut","drbd0"]}"#;
        let words = vec!["power-cut".to_owned(), "drbd0".to_owned()];
        let event = Event { at_unix_ns: 1_785_000_000_000_000_001, event: EventKind::Fault, words };
        assert_eq!(serde_json::to_string(&event).expect("plain data"), line);
        assert_eq!(parse(&format!("{line}\n{line}\n{{\"at_un")).expect("a log"), [event.clone(), event]);
        assert_eq!(parse(&format!("{line}\n{{}}\n")).expect_err("no event").0, 2);
    }
}
