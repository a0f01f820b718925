//! The machine on which the daemon really runs.

use std::fs::File;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use block::mountinfo;
use gluster_format::dict::Dict;
use gluster_format::program;
use rustix::process::{Pid, Signal};

use super::{Channel, Host, Launch, Route};
use crate::glusterd::peers::TcpChannel;
use crate::glusterd::{brick_ops, detached};

pub struct System;

impl Host for System {
    fn connect(&self, route: &Route, port: u16) -> io::Result<Box<dyn Channel>> {
        Ok(Box::new(TcpChannel::open(route, port)?))
    }

    fn accepts(&self, address: SocketAddr, timeout: Duration) -> bool {
        // A socket that happens to get the probed port as its own connects to itself.
        TcpStream::connect_timeout(&address, timeout)
            .and_then(|probe| probe.local_addr())
            .is_ok_and(|from| from != address)
    }

    fn check_free(&self, address: SocketAddr) -> io::Result<()> {
        TcpListener::bind(address).map(drop)
    }

    fn has_listener(&self, socket: &Path) -> bool {
        UnixStream::connect(socket).is_ok()
    }

    fn call(
        &self,
        socket: &Path,
        operation: program::Brick,
        name: &str,
        input: &Dict<'_>,
    ) -> io::Result<Vec<u8>> {
        brick_ops::call(socket, operation, name, input)
    }

    fn start(&self, Launch { mut command, what, record, is_ready }: Launch<'_>) -> io::Result<u32> {
        let mut child = detached::spawn_detached(&mut command)?;
        let pid = child.id();
        if let Err(error) = record(pid) {
            child.kill()?;
            child.wait()?;
            return Err(error);
        }
        detached::await_start(child, what, is_ready).map(|()| pid)
    }

    fn run(&self, mut command: Command, input: &[u8]) -> io::Result<Output> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let sent = child.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(input));
        let output = child.wait_with_output()?;
        // The output of a program that has failed says more than the closed pipe.
        if output.status.success() {
            sent?;
        }
        Ok(output)
    }

    fn find_process(&self, pid_file: &Path, word: &str) -> Option<(u32, Vec<String>)> {
        detached::find_process(pid_file, word)
    }

    fn has_exited(&self, pid: u32) -> bool {
        Pid::from_raw(pid as i32)
            .is_some_and(|pid| rustix::process::test_kill_process(pid) == Err(rustix::io::Errno::SRCH))
    }

    fn signal(&self, pid: u32, signal: Signal) {
        if let Some(process) = Pid::from_raw(pid as i32) {
            let _ = rustix::process::kill_process(process, signal);
        }
    }

    fn terminate(&self, pid: u32) {
        detached::terminate(pid);
    }

    fn root(&self) -> &Path {
        Path::new("/")
    }

    fn mount_points(&self) -> io::Result<Vec<PathBuf>> {
        let mounts = mountinfo::own()?.into_iter().filter(|mount| mount.kind != "autofs");
        Ok(mounts.map(|mount| mount.point.into()).collect())
    }

    fn device_of(&self, path: &Path) -> Option<u64> {
        path.ancestors().find_map(|directory| directory.metadata().ok()).map(|found| found.dev())
    }

    fn clone_file(&self, source: &File, copy: &File) -> io::Result<()> {
        Ok(rustix::fs::ioctl_ficlone(copy, source)?)
    }
}
