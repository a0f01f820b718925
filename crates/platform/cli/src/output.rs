//! Standard output that is either written or reported as lost.

use std::fmt::Display;
use std::io::{self, ErrorKind, Write};

/// `EX_IOERR` of sysexits(3).
const EXIT_OUTPUT_FAILED: i32 = 74;

/// Follows the message of a lost output, because a command prints its result after it has acted.
pub const CHANGES_STAY: &str = "Any change that the command has made stays in effect.";

/// Writes to standard output, whose reader may have closed it. Any other failure ends the process, so that a script
/// never takes a partial file for the whole output.
pub fn print(text: impl AsRef<[u8]>) {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text.as_ref()).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => exit_for_lost_output(error),
        _ => {}
    }
}

pub fn exit_for_lost_output(why: impl Display) -> ! {
    // Standard error may be on the same full disk.
    let _ = writeln!(io::stderr(), "lockstep: cannot write the output: {why}. {CHANGES_STAY}");
    std::process::exit(EXIT_OUTPUT_FAILED)
}
