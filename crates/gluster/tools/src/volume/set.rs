//! The `volume set` and `volume reset` commands.

use std::io::ErrorKind;

use gluster_api::bitrot;
use gluster_api::quota::{INODE_QUOTA, QUOTA};
use gluster_api::{Request, Volume};
use gluster_conf::groups;
use gluster_conf::options::{self, ValueType, VolumeOption};

use super::{Messages, execute_and_format};
use crate::session::{Cli, Failure, usage_error};

/// The directory of the option groups for `volume set … group`.
const GROUPS: &str = "/var/lib/glusterd/groups";

/// Runs `volume set` with key and value pairs, or with a group.
///
/// # Errors
/// If the arguments are invalid or `glusterd` refuses.
pub fn set(gluster: &Cli, name: &str, words: &[&str]) -> Result<String, Failure> {
    let mut options = match words {
        ["group", group] => read_group(group)?,
        words => parse_pairs(words)?,
    };
    options.iter_mut().for_each(|(key, value)| capitalize_log_level(key, value));
    let words = Messages {
        command: "volume set",
        done: if gluster.is_era_2013 { "Set volume successful\n" } else { "volume set: success\n" },
        element: Some("volSet"),
        output: "Set volume successful",
        refused: Some("Set volume unsuccessful"),
    };
    execute_and_format(gluster, &Request::Set { volume: name.to_owned(), options }, &words)
}

/// GlusterFS's clients and bricks refuse a volfile with a log level in lower case.
fn capitalize_log_level(typed: &str, value: &mut str) {
    let is_level = |option: &VolumeOption| {
        matches!(option.value_type, ValueType::OneOf(_))
            && option.key.ends_with("-log-level")
            && option.check(value).is_ok()
    };
    if options::key(typed).is_ok_and(|key| options::all().any(|option| option.key == key && is_level(option)))
    {
        value.make_ascii_uppercase();
    }
}

fn parse_pairs(words: &[&str]) -> Result<Vec<(String, String)>, Failure> {
    if words.is_empty() || !words.len().is_multiple_of(2) {
        return Err(usage_error());
    }
    let mut options = Vec::new();
    for pair in words.chunks(2) {
        let key = pair[0].to_owned();
        // Only `user.*` values keep their white space.
        let is_own = key.starts_with("user.");
        let value: String = pair[1].chars().filter(|c| is_own || !c.is_whitespace()).collect();
        if value.is_empty() || key == "group" {
            return Err(usage_error());
        }
        options.push((key, value));
    }
    Ok(options)
}

/// Reads a group from its file. A standard group needs none, because only GlusterFS's packages install them.
fn read_group(group: &str) -> Result<Vec<(String, String)>, Failure> {
    let path = format!("{GROUPS}/{}", group.trim());
    if let Some(pairs) = groups::standard(group.trim())
        && std::fs::symlink_metadata(&path).is_err_and(|error| error.kind() == ErrorKind::NotFound)
    {
        return Ok(pairs.iter().map(|[key, value]| ((*key).to_owned(), (*value).to_owned())).collect());
    }
    let bytes = std::fs::read(&path).map_err(|error| {
        let error = error.to_string();
        let reason = error.split_once(" (os error").map_or(error.as_str(), |(words, _)| words);
        Failure::Refused(format!("Unable to open file '{path}'. Error: {reason}"))
    })?;
    let text = conf::decode(&bytes);
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let options: Option<Vec<(String, String)>> = lines
        .map(|line| {
            line.split_once('=')
                .filter(|_| !line.contains(conf::NOT_UTF8))
                .map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned()))
        })
        .collect();
    options
        .filter(|options| !options.is_empty())
        .ok_or_else(|| Failure::Refused(format!("'{path}' file format not valid.")))
}

/// Runs `volume reset` for one option, or for all.
///
/// # Errors
/// If `glusterd` refuses.
pub fn reset(gluster: &Cli, name: &str, key: Option<&str>, force: bool) -> Result<String, Failure> {
    let key = key.filter(|key| *key != "all").map(str::to_owned);
    // The switches of quota stay even with `force`, which only changes the message.
    let is_protected = |volume: &Volume| volume.name == name && volume.quota.is_some();
    let volumes = if key.is_none() && !force { gluster.volumes()? } else { Vec::new() };
    let scrubbed = volumes.iter().find(|volume| volume.name == name && volume.has_bitrot());
    let output = if scrubbed.is_some() || volumes.iter().any(is_protected) {
        "All unprotected fields were reset. To reset the protected fields, use 'force'."
    } else {
        "reset volume successful"
    };
    let words = Messages {
        command: "volume reset",
        done: &format!("volume reset: success: {output}\n"),
        element: Some("volReset"),
        output,
        refused: None,
    };
    let reset = |key| execute_and_format(gluster, &Request::Reset { volume: name.to_owned(), key }, &words);
    let Some(volume) = scrubbed else { return reset(key) };
    // A reset of all options would switch bitrot detection off.
    let is_kept = |key: &str| bitrot::PROTECTED.contains(&key) || [QUOTA, INODE_QUOTA].contains(&key);
    let mut keys = volume.options.iter().map(|(key, _)| key.as_str()).filter(|key| !is_kept(key));
    let first = reset(Some(keys.next().unwrap_or(bitrot::SIGNER_THREADS).to_owned()))?;
    keys.try_fold(first, |_, key| reset(Some(key.to_owned())))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_valid_log_levels_are_capitalized() {
        for (key, typed, sent) in [
            ("client-log-level", "trace", "TRACE"),
            ("brick-log-level", "loud", "loud"),
            ("user.my-log-level", "info", "info"),
        ] {
            let mut value = typed.to_owned();
            super::capitalize_log_level(key, &mut value);
            assert_eq!(value, sent);
        }
    }
}
