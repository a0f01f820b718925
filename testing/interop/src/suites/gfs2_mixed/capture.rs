//! A capture of the lock managers' packets, for the logs of a failed scenario.

use std::path::Path;
use std::process::{Child, Stdio};

use fixtures::subprocess::words;

/// A running tcpdump. Dropping it ends the capture.
pub struct Capture(Child);

impl Capture {
    /// Keeps the last 40 MB of DLM traffic on the bridge in `directory`. Returns `None` without tcpdump, which
    /// no check needs.
    pub fn start(directory: &Path) -> Option<Self> {
        let mut tcpdump = words("tcpdump -i br0 -n -U -Z root -C 20 -W 2 -w");
        tcpdump.arg(directory.join("dlm.pcap")).arg("tcp port 21064");
        tcpdump.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok().map(Self)
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
