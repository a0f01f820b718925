//! A prompt on the system console.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;

const PATH: &str = "/dev/console";

/// The getty that systemd puts on the console of a container.
pub const GETTY: &str = "console-getty.service";

const YES: &[u8] = b"yes";

/// The name of the terminal that /dev/console reads from, such as `ttyS0`. Empty if it is unknown.
pub fn terminal_name() -> String {
    let active = |name: &str| {
        let names = std::fs::read_to_string(format!("/sys/class/tty/{name}/active")).unwrap_or_default();
        names.split_whitespace().last().unwrap_or_default().to_owned()
    };
    // tty0 stands for the virtual terminal in the foreground.
    Some(active("console")).filter(|name| name != "tty0").unwrap_or_else(|| active("tty0"))
}

/// Whether `unit` is the getty of the console, whose terminal has the given name.
pub fn is_getty(unit: &str, terminal: &str) -> bool {
    unit == GETTY || unit.ends_with(&format!("getty@{terminal}.service"))
}

#[derive(Debug, Eq, PartialEq)]
pub enum Answer {
    Yes,
    /// Anything else, or the end of the input.
    Other,
}

/// The open console. It never blocks.
pub struct Console {
    file: File,
    /// The part of `yes` that a terminal in raw mode has delivered so far.
    typed: Vec<u8>,
}

impl Console {
    pub fn open(prompt: &str) -> io::Result<Self> {
        let flags = libc::O_NOCTTY | libc::O_NONBLOCK;
        let file = File::options().read(true).write(true).custom_flags(flags).open(PATH);
        let file = file.map_err(|error| io::Error::new(error.kind(), format!("{PATH}: {error}")))?;
        let mut console = Self { file, typed: Vec::new() };
        console.print(prompt);
        Ok(console)
    }

    pub fn print(&mut self, text: &str) {
        // A console whose output is stopped still takes an answer.
        let _ = self.file.write_all(text.as_bytes());
    }

    /// Returns `None` until the input decides the answer.
    pub fn answer(&mut self) -> Option<Answer> {
        let mut bytes = [0; 256];
        match self.file.read(&mut bytes) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return None,
            Ok(0) | Err(_) => return Some(Answer::Other),
            Ok(count) => self.typed.extend(&bytes[..count]),
        }
        if YES.starts_with(&self.typed) {
            return None;
        }
        let typed = std::mem::take(&mut self.typed);
        let is_yes = matches!(typed.strip_prefix(YES), Some([b'\n' | b'\r', ..]));
        Some(if is_yes { Answer::Yes } else { Answer::Other })
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn only_the_line_yes_aborts() {
        let (near, mut far) = UnixStream::pair().unwrap();
        near.set_nonblocking(true).unwrap();
        let mut console = Console { file: OwnedFd::from(near).into(), typed: Vec::new() };
        for (input, expected) in [
            ("", None),
            ("yes\n", Some(Answer::Yes)),
            ("\n", Some(Answer::Other)),
            ("yesterday\n", Some(Answer::Other)),
            ("y", None),
            ("es", None),
            ("\r", Some(Answer::Yes)),
        ] {
            far.write_all(input.as_bytes()).unwrap();
            assert_eq!(console.answer(), expected, "{input:?}");
        }
        drop(far);
        assert_eq!(console.answer(), Some(Answer::Other));
    }
}
