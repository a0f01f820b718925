//! Starts Debian's User Mode Linux kernel on any x86-64 processor.
//!
//! Before Linux 6.13, that kernel has a fixed buffer for a process's extended registers. The host accepts only a
//! buffer of its own size, which is larger on a processor with AMX, and the guest then panics when it starts `init`.
//! The kernel therefore runs with a preloaded library that pads the buffer.

use std::io;
use std::path::Path;

/// The User Mode Linux kernel, as Debian installs it.
pub const KERNEL: &str = "/usr/bin/linux.uml";

const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/libpadded_xstate.so"));

/// Returns the words that start the kernel, to which the caller appends its parameters. Writes the preloaded library
/// into `directory`, which must belong to this machine alone.
pub fn command_line(directory: &Path) -> io::Result<Vec<String>> {
    let library = directory.join("libpadded_xstate.so");
    // A machine's predecessor may still have the file mapped, so the library replaces it and does not overwrite it.
    let unfinished = library.with_extension("new");
    std::fs::write(&unfinished, LIBRARY)?;
    std::fs::rename(&unfinished, &library)?;
    Ok(vec!["env".to_owned(), format!("LD_PRELOAD={}", library.display()), KERNEL.to_owned()])
}
