//! Reads GFS2 disk images with the kernel's GFS2, on a User Mode Linux node.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use anyhow::{Context, ensure};

use crate::drbd_node::DrbdNode;
use crate::tutorial::Host;
use crate::uml::{Node, Segment};

/// The subcommand of this program that runs [`serve`].
pub const COMMAND: &str = "kernel-reader";

const DONE: &str = "read";

/// Reads disk images with the kernel's GFS2, through a helper process that keeps a User Mode Linux node
/// running until this value is dropped.
pub struct KernelReader {
    process: Child,
    to: ChildStdin,
    from: BufReader<ChildStdout>,
}

impl KernelReader {
    /// Starts the helper process, which boots a User Mode Linux node for reading GFS2 images.
    pub fn start() -> anyhow::Result<Self> {
        let mut process = Command::new(std::env::current_exe()?)
            .arg(COMMAND)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let to = process.stdin.take().context("the stream is piped")?;
        let from = BufReader::new(process.stdout.take().context("the stream is piped")?);
        Ok(Self { process, to, from })
    }

    /// Has the kernel's GFS2, in User Mode Linux, mount the image `disk` and read every directory and file.
    /// The path must also be visible inside that User Mode Linux node.
    pub fn read(&mut self, disk: &Path) -> anyhow::Result<()> {
        writeln!(self.to, "{}", disk.display())?;
        let mut reply = String::new();
        self.from.read_line(&mut reply)?;
        ensure!(reply.trim() == DONE, "the kernel's GFS2 cannot read the image: {reply}");
        Ok(())
    }
}

impl Drop for KernelReader {
    fn drop(&mut self) {
        // This also kills the node, which runs in the helper's pid namespace.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The main loop of the helper process that reads GFS2 images with the kernel: reads one image path per line
/// and prints the result for each.
pub fn serve() -> anyhow::Result<()> {
    let segment = Segment::enter()?;
    let directory = tempfile::tempdir()?;
    let own = directory.path().join("disk");
    File::create(&own)?.set_len(1 << 20)?;
    let mut node = Node::boot(&segment, Host::First, directory.path(), &own)?;
    node.run("modprobe gfs2 && mkdir /run/top")?;
    for disk in std::io::stdin().lines() {
        let script = format!(
            "set -e; echo 3 >/proc/sys/vm/drop_caches; mount -i -t gfs2 -o ro,loop,lockproto=lock_nolock {} /run/top
             ls -lR /run/top >/dev/null; find /run/top -type f -print0 | xargs -0 -r cat >/dev/null; umount /run/top",
            disk?
        );
        match node.run(&script) {
            Ok(_) => println!("{DONE}"),
            Err(error) => println!("{}", format!("{error:#}").replace('\n', " ")),
        }
    }
    Ok(())
}
