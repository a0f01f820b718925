//! `cmd_history.log`: one line for each command that changes something, in GlusterFS's format.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use gluster_api::{Request, Response, outcome};
use jiff::Timestamp;

/// The most that is read of a caller's command line.
const COMMAND_BYTES_MAX: u64 = 1 << 20;

/// The words with which the process `pid` was run. For a command from `gluster`'s prompt, the request stands in.
pub fn command(pid: u32, request: &Request) -> String {
    let mut line: Vec<u8> = Vec::new();
    let _ = File::open(format!("/proc/{pid}/cmdline"))
        .map(|file| file.take(COMMAND_BYTES_MAX).read_to_end(&mut line));
    words(&String::from_utf8_lossy(&line)).unwrap_or_else(|| format!("{request:?}"))
}

/// The operands on a NUL-separated command line of `gluster`, or `None` if it has none or is another program's.
fn words(line: &str) -> Option<String> {
    let mut all = line.split_terminator('\0').skip_while(|word| word.rsplit('/').next() != Some("gluster"));
    all.next()?;
    let operands: Vec<&str> =
        all.filter(|word| !word.starts_with("--") || *word == "--accept-data-loss").collect();
    (!operands.is_empty()).then(|| operands.join(" "))
}

/// Appends a command and its outcome to the history in the directory `logs`. The file is opened each time, so it can be
/// rotated without a signal.
///
/// # Errors
/// If the file cannot be written.
pub fn record(logs: &Path, command: &str, response: &Response) -> io::Result<()> {
    let entry = match response {
        Response::Refused(refusal) if outcome::is_unknown(refusal) => {
            format!("{command} : UNKNOWN : {refusal}")
        }
        Response::Refused(refusal) => format!("{command} : FAILED : {refusal}"),
        _ => format!("{command} : SUCCESS"),
    };
    let time = Timestamp::now().strftime("%F %T.%6f +0000");
    let line = format!("[{time}]  : {}\n", entry.replace(char::is_control, " "));
    fs::create_dir_all(logs)?;
    File::options()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(logs.join("cmd_history.log"))?
        .write_all(line.as_bytes())
}

#[cfg(test)]
mod tests {
    use gluster_api::Refusal;

    use super::*;

    #[test]
    fn a_command_is_one_line_without_the_program_and_its_options() {
        let command = words("lockstep\0gluster\0--mode=script\0volume\0stop\0a\nb\0").expect("operands");
        assert_eq!(words("/usr/sbin/gluster\0--xml\0"), None);
        assert_eq!(words("lockstep\0upgrade\0"), None);
        let logs = tempfile::tempdir().expect("a temporary directory");
        record(logs.path(), &command, &Response::Refused(Refusal("no\nsuch".into()))).expect("written");
        let text = fs::read_to_string(logs.path().join("cmd_history.log")).expect("the history");
        assert!(text.ends_with(" +0000]  : volume stop a b : FAILED : no such\n"), "{text}");
    }
}
