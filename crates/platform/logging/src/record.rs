//! A log record and its encodings.

use std::fmt::Debug;

use jiff::Timestamp;
use serde_json::{Map, Value, json};
use tracing::Level;
use tracing::field::{Field, Visit};

/// The length at which messages and values are truncated, because peers control some of them.
const VALUE_BYTES_MAX: usize = 4096;

/// The length limit for the kernel log, which refuses records over `PRINTKRB_RECORD_MAX` (1024) including its
/// own prefix.
const KERNEL_BYTES_MAX: usize = 900;

/// Identifies the process that writes a log: its syslog identifier, and the device, mount point or volume
/// that it serves.
pub struct Origin {
    pub identifier: &'static str,
    pub instance: Option<String>,
}

pub struct Record {
    time: Timestamp,
    level: Level,
    module: &'static str,
    message: String,
    /// The record's structured fields: each one's name, its value, and whether the text format puts the value
    /// in quotes.
    fields: Vec<(&'static str, Value, bool)>,
}

fn truncated(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

fn unquoted(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

impl Record {
    pub fn new(level: Level, module: &'static str, message: String) -> Self {
        Self { time: Timestamp::now(), level, module, message, fields: Vec::new() }
    }

    pub fn of(event: &tracing::Event<'_>) -> Self {
        let mut record = Self::new(*event.metadata().level(), event.metadata().target(), String::new());
        event.record(&mut record);
        record
    }

    /// The syslog(3) priority of the record's level.
    fn priority(&self) -> u8 {
        match self.level {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 6,
            _ => 7,
        }
    }

    /// Formats the instance, message and fields as one line. Control characters are escaped, so that a file
    /// name cannot forge a record.
    fn line(&self, origin: &Origin) -> String {
        let mut line = origin.instance.as_ref().map(|name| format!("{name}: ")).unwrap_or_default();
        line += &self.message;
        for (name, value, is_quoted) in &self.fields {
            line += &format!(" {name}={}", if *is_quoted { value.to_string() } else { unquoted(value) });
        }
        line.chars().fold(String::new(), |mut escaped, c| {
            if c.is_control() {
                escaped.extend(c.escape_default())
            } else {
                escaped.push(c)
            }
            escaped
        })
    }

    pub fn text(&self, origin: &Origin) -> String {
        format!("{:.6} {:>5} {}\n", self.time, self.level, self.line(origin))
    }

    pub fn json(&self, origin: &Origin) -> String {
        let fields: Map<_, _> =
            self.fields.iter().map(|(name, value, _)| (name.to_string(), value.clone())).collect();
        let object = json!({
            "time": format!("{:.6}", self.time),
            "level": self.level.as_str(),
            "identifier": origin.identifier,
            "instance": origin.instance,
            "pid": std::process::id(),
            "module": self.module,
            "message": self.message,
            "fields": fields,
        });
        format!("{object}\n")
    }

    pub fn kernel(&self, origin: &Origin) -> String {
        let line = self.line(origin);
        format!("<{}>{}: {}\n", self.priority(), origin.identifier, truncated(&line, KERNEL_BYTES_MAX))
    }

    /// A datagram of journald's native protocol, with every field in the length-prefixed form.
    pub fn journal(&self, origin: &Origin) -> Vec<u8> {
        let mut datagram = Vec::new();
        let mut put = |name: &str, value: &str| {
            let length = (value.len() as u64).to_le_bytes();
            datagram.extend([name.as_bytes(), b"\n", &length, value.as_bytes(), b"\n"].concat());
        };
        put("MESSAGE", &self.line(origin));
        put("PRIORITY", &self.priority().to_string());
        put("SYSLOG_FACILITY", "3"); // daemon
        put("SYSLOG_IDENTIFIER", origin.identifier);
        put("LOCKSTEP_MODULE", self.module);
        if let Some(instance) = &origin.instance {
            put("LOCKSTEP_INSTANCE", instance);
        }
        for (name, value, _) in &self.fields {
            let name = name.to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            put(&format!("LOCKSTEP_{name}"), &unquoted(value));
        }
        datagram
    }
}

impl Visit for Record {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let text = truncated(&format!("{value:?}"), VALUE_BYTES_MAX).to_owned();
        match field.name() {
            "message" => self.message = text,
            name => self.fields.push((name, text.into(), false)),
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.fields.push((field.name(), truncated(value, VALUE_BYTES_MAX).into(), true));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.fields.push((field.name(), value.into(), false));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.fields.push((field.name(), value.into(), false));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.fields.push((field.name(), value.into(), false));
    }
}

#[cfg(test)]
mod tests {
    use super::{Level, Origin, Record, Timestamp, Value};

    #[test]
    fn a_record_is_one_line_in_every_format() {
        let origin = Origin { identifier: "d", instance: Some("/mnt".into()) };
        let record = Record {
            time: Timestamp::UNIX_EPOCH,
            fields: vec![("node", "b".into(), true), ("count", 2.into(), false)],
            ..Record::new(Level::WARN, "m", "a\nERROR\x1b".into())
        };
        let line = "/mnt: a\\nERROR\\u{1b} node=\"b\" count=2\n";
        assert_eq!(record.text(&origin), format!("1970-01-01T00:00:00.000000Z  WARN {line}"));
        assert_eq!(record.kernel(&origin), format!("<4>d: {line}"));
        let json = record.json(&origin);
        assert_eq!(json.lines().count(), 1);
        assert_eq!(json.parse::<Value>().unwrap()["fields"]["count"], 2);
    }
}
