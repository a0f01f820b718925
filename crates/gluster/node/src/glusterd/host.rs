//! What `glusterd` needs from its machine, apart from files, threads and clocks: connections, other processes and the
//! mount table. A simulation replaces it.

mod system;

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use gluster_engine::pool::{Change, Pool};
use gluster_format::dict::Dict;
use gluster_format::program;
use rustix::process::Signal;

pub use super::peers::{Channel, Route};
pub use system::System;

/// A process that is to outlive `glusterd`.
pub struct Launch<'a> {
    pub command: Command,
    /// Its name in the log.
    pub what: String,
    /// Gets the pid as soon as there is one. If it fails, the process is ended.
    pub record: &'a dyn Fn(u32) -> io::Result<()>,
    pub is_ready: &'a dyn Fn() -> bool,
}

pub trait Host: Send + Sync {
    /// Connects to another server's `glusterd`, from the source port `port`, or from any if that is 0.
    fn connect(&self, route: &Route, port: u16) -> io::Result<Box<dyn Channel>>;

    /// Whether a TCP connection to `address` is accepted in time.
    fn accepts(&self, address: SocketAddr, timeout: Duration) -> bool;

    /// Fails if no process could listen at `address`.
    fn check_free(&self, address: SocketAddr) -> io::Result<()>;

    /// Whether a process listens on a Unix socket.
    fn has_listener(&self, socket: &Path) -> bool;

    /// Sends a management request to the self-heal daemon or the brick `name` at `socket`, and returns the dictionary
    /// in its reply.
    fn call(
        &self,
        socket: &Path,
        operation: program::Brick,
        name: &str,
        input: &Dict<'_>,
    ) -> io::Result<Vec<u8>>;

    /// Starts a process, and returns its pid once it is ready. Fails if it exits, or with `TimedOut` if it is too slow.
    fn start(&self, launch: Launch<'_>) -> io::Result<u32>;

    /// Runs a program to its end. It must read all of its `input` before it writes.
    fn run(&self, command: Command, input: &[u8]) -> io::Result<Output>;

    /// The pid and arguments of a pid file's process, if it is running and an argument contains `word`.
    fn find_process(&self, pid_file: &Path, word: &str) -> Option<(u32, Vec<String>)>;

    /// False for the pid 0, which stands for a process that this one cannot see.
    fn has_exited(&self, pid: u32) -> bool;

    /// Does nothing if the process has exited.
    fn signal(&self, pid: u32, signal: Signal);

    /// Ends a process, and waits for that.
    fn terminate(&self, pid: u32);

    /// The directory that holds etc/fstab.
    fn root(&self) -> &Path;

    /// The mount points of all file systems that can hold files.
    fn mount_points(&self) -> io::Result<Vec<PathBuf>>;

    /// Identifies the file system that holds `path`, or would hold it.
    fn device_of(&self, path: &Path) -> Option<u64>;

    /// Makes `copy` share the extents of `source`.
    fn clone_file(&self, source: &File, copy: &File) -> io::Result<()>;

    /// Learns that the log's entry `index` has made `change`, which results in `pool`. It must not block.
    fn applied(&self, _index: u64, _change: &Change, _pool: &Pool) {}
}
