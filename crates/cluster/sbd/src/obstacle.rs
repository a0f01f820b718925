//! Why `sbd watch` has not started. The cluster daemon starts only after it, so no daemon can tell `lockstep status`.

use std::path::{Path, PathBuf};

use os::atomic_file::{self, Durability};
use serde::{Deserialize, Serialize};

/// Exists if sbd.service is enabled.
const SERVICE_LINK: &str = "/etc/systemd/system/corosync.service.requires/sbd.service";

#[derive(Debug, Deserialize, Serialize)]
pub struct Obstacle {
    pub reason: String,
    /// A shell command that removes the obstacle, or fails for as long as it is there.
    pub remedy: Option<String>,
}

fn path() -> PathBuf {
    control::run_directory().join("sbd-obstacle.json")
}

impl Obstacle {
    /// What has held up the latest start of sbd.service, if that unit is enabled.
    pub fn of_service() -> Option<Self> {
        Path::new(SERVICE_LINK).symlink_metadata().ok()?;
        serde_json::from_slice(&std::fs::read(path()).ok()?).ok()
    }

    /// The reason also goes to the log or to the caller, so a failure to save it loses nothing.
    pub(crate) fn record(&self) {
        let text = serde_json::json!(self).to_string();
        let _ = control::create_socket_directory(&control::run_directory())
            .and_then(|()| atomic_file::replace(&path(), text.as_bytes(), 0o644, Durability::Unsynced));
    }

    pub(crate) fn clear() {
        let _ = std::fs::remove_file(path());
    }
}

impl From<String> for Obstacle {
    fn from(reason: String) -> Self {
        Self { reason, remedy: None }
    }
}

/// The command line of `sbd WORDS…` for these devices.
pub(crate) fn command<'a>(devices: impl IntoIterator<Item = &'a PathBuf>, words: &[&str]) -> String {
    let options = devices.into_iter().map(|device| format!("-d {}", quote(&device.to_string_lossy())));
    let words = words.iter().map(|word| quote(word));
    Vec::from_iter(["sbd".to_owned()].into_iter().chain(options).chain(words)).join(" ")
}

fn quote(word: &str) -> String {
    let is_plain = word.chars().all(|own| own.is_ascii_alphanumeric() || "/._-:+@".contains(own));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_command_survives_the_shell() {
        let devices = ["/dev/sdb".into(), r"/dev/disk/by-label/a\x20b's".into()];
        assert_eq!(
            super::command(&devices, &["dump"]),
            r"sbd -d /dev/sdb -d '/dev/disk/by-label/a\x20b'\''s' dump"
        );
    }
}
