//! Packet capture: one pcapng file per server interface, taken at the interface's bridge port.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::Serialize;

use super::Filter;
use super::pcapng::{Frame, Interface, Writer};
use super::socket::{FRAME_BYTES_MAX, ReceivedFrame, Socket};
use crate::error::{Context, Result};
use crate::events::now_unix_ns;
use crate::fabric;
use crate::layout::Lab;
use crate::state::Records;

/// The poll timeout of the packet capture. It bounds how long frames stay unflushed, and how long a recreated
/// network namespace of the lab goes unnoticed.
const POLL_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };

/// The most frames that the packet capture reads in one iteration of its loop, so that a flood of traffic
/// cannot starve the loop's other work.
const BATCH_FRAMES: usize = 4096;

/// The statistics of one capture, as written to run.json.
#[derive(Debug, Serialize)]
pub struct CaptureStats {
    /// The capture's path, relative to the recording's directory.
    file: String,
    server: String,
    interface: String,
    network: String,
    /// The number of frames written.
    pub frames: u64,
    /// The size of the pcapng file.
    bytes: u64,
    /// The number of frames discarded after the file reached its size limit.
    pub left_out_frames: u64,
}

/// The statistics of all captures, as written to run.json.
#[derive(Debug, Default, Serialize)]
pub struct Summary {
    /// The number of frames that the kernel dropped because the recorder was too slow.
    pub dropped_frames: u64,
    /// The capture statistics of each interface that existed during the recording, even if it was idle.
    pub cables: Vec<CaptureStats>,
}

struct Capture {
    writer: Writer<BufWriter<File>>,
    path: PathBuf,
    stats: CaptureStats,
    begin_unix_ns: u64,
}

/// Captures the packets of all selected lab interfaces, through one packet socket in the network namespace of
/// the lab's bridges.
pub struct Captures {
    lab: Lab,
    filter: Filter,
    directory: PathBuf,
    limit_bytes: u64,
    socket: Option<Socket>,
    /// Maps an interface's ifindex to the index of its capture file, or to `None` if it is not recorded.
    by_ifindex: HashMap<u32, Option<usize>>,
    /// Maps the name of a server interface's bridge port, which is stable across reboots, to the index of its
    /// capture file in `captures`.
    by_port: HashMap<String, usize>,
    captures: Vec<Capture>,
    files: HashSet<String>,
    dropped_frames: u64,
}

impl Captures {
    /// Creates a capture file for each selected interface and opens the packet socket. If the lab's network
    /// namespace does not exist yet, the socket is opened later.
    pub fn open(lab: &Lab, choice: &Filter, directory: &Path, limit_bytes: u64) -> Result<Self> {
        let mut cables = Self {
            lab: lab.clone(),
            filter: choice.clone(),
            directory: directory.to_owned(),
            limit_bytes,
            socket: Socket::open(lab)?,
            by_ifindex: HashMap::new(),
            by_port: HashMap::new(),
            captures: Vec::new(),
            files: HashSet::new(),
            dropped_frames: 0,
        };
        cables.add_new_captures()?;
        Ok(cables)
    }

    /// Captures until `end` is set and the socket is drained. On an error, notifies `failed` and leaves the
    /// files valid up to that point.
    pub fn run(mut self, end: &AtomicBool, failed: &Sender<()>) -> Result<Summary> {
        let mut buffer = vec![0; FRAME_BYTES_MAX as usize];
        let recorded = loop {
            let ending = end.load(Ordering::Relaxed);
            match self.read_batch(&mut buffer) {
                Ok(true) => {}
                Ok(false) if ending => break Ok(()),
                Ok(false) => {}
                Err(error) => break Err(error),
            }
            if ending {
                continue;
            }
            self.wait();
        };
        if recorded.is_err() {
            // If the receiver is gone, the recording is ending anyway.
            let _ = failed.send(());
        }
        self.leave_fabric();
        let finished = self.captures.iter_mut().map(Capture::finish).fold(Ok(()), Result::and);
        let cables = self.captures.into_iter().map(|capture| capture.stats).collect();
        recorded.and(finished).map(|()| Summary { dropped_frames: self.dropped_frames, cables })
    }

    /// Writes up to [`BATCH_FRAMES`] frames from the packet socket to their capture files, and returns
    /// whether the socket had any.
    fn read_batch(&mut self, buffer: &mut [u8]) -> Result<bool> {
        let mut taken = 0;
        while taken < BATCH_FRAMES {
            let Some(socket) = &self.socket else { break };
            let arrival = socket.receive(buffer).context(|| "receive from the fabric".into())?;
            let Some(arrival) = arrival else { break };
            taken += 1;
            if let Some(index) = self.capture_for(arrival.interface)? {
                self.captures[index].write_frame(&arrival, buffer, self.limit_bytes)?;
            }
        }
        if taken == 0 {
            self.captures.iter_mut().try_for_each(|capture| {
                capture.writer.flush().context(|| format!("write {}", capture.path.display()))
            })?;
            self.follow_fabric()?;
        }
        Ok(taken > 0)
    }

    fn wait(&self) {
        match &self.socket {
            // The result does not matter: the next iteration checks everything.
            Some(socket) => {
                let _ = poll(&mut [PollFd::new(socket.as_fd(), PollFlags::IN)], Some(&POLL_TIMEOUT));
            }
            None => std::thread::sleep(std::time::Duration::from_nanos(POLL_TIMEOUT.tv_nsec as u64)),
        }
    }

    /// Reopens the capture socket if the network namespace of the lab's bridges was created or recreated.
    fn follow_fabric(&mut self) -> Result<()> {
        if self.socket.as_ref().is_some_and(|socket| socket.is_current(&self.lab)) {
            return Ok(());
        }
        self.leave_fabric();
        self.socket = Socket::open(&self.lab)?;
        Ok(())
    }

    fn leave_fabric(&mut self) {
        if let Some(socket) = self.socket.take() {
            self.dropped_frames += socket.take_dropped();
        }
        self.by_ifindex.clear();
    }

    /// Returns the index of the capture file for the interface with this ifindex, or `None` if the interface
    /// is not recorded.
    fn capture_for(&mut self, interface: u32) -> Result<Option<usize>> {
        if let Some(&known) = self.by_ifindex.get(&interface) {
            return Ok(known);
        }
        // The interface may be gone by the time its frame is read, and then the frame cannot be attributed.
        let Some(name) = self.socket.as_ref().and_then(|socket| socket.name_of(interface)) else {
            return Ok(None);
        };
        if !self.by_port.contains_key(&name) {
            self.add_new_captures()?;
        }
        let capture = self.by_port.get(&name).copied();
        self.by_ifindex.insert(interface, capture);
        Ok(capture)
    }

    /// Creates a capture for each selected interface that has none yet.
    fn add_new_captures(&mut self) -> Result<()> {
        let records = Records::load(&self.lab)?;
        for server in &records.servers {
            for (index, nic) in server.nics.iter().enumerate() {
                let port = fabric::port(server.id, index);
                let network = records.networks.iter().find(|network| network.id == nic.network);
                let Some(network) = network.filter(|network| self.filter.matches(server, network)) else {
                    continue;
                };
                if self.by_port.contains_key(&port) {
                    continue;
                }
                let interface = format!("eth{index}");
                let wanted = format!("{}-{interface}", server.name);
                let file = super::unique_file_name(&mut self.files, &wanted, "pcapng");
                let captured = CaptureStats {
                    file: format!("{}/{file}", super::CAPTURES),
                    server: server.name.clone(),
                    interface,
                    network: network.label.clone(),
                    frames: 0,
                    bytes: 0,
                    left_out_frames: 0,
                };
                self.by_port.insert(port, self.captures.len());
                self.captures.push(Capture::begin(&self.directory.join(file), captured)?);
            }
        }
        Ok(())
    }
}

impl Capture {
    fn begin(path: &Path, stats: CaptureStats) -> Result<Self> {
        let interface = Interface {
            name: &format!("{}:{}", stats.server, stats.interface),
            description: &format!("network {}", stats.network),
            frame_bytes_max: FRAME_BYTES_MAX,
        };
        let program = concat!("lockstep ", env!("CARGO_PKG_VERSION"));
        let context = || format!("create {}", path.display());
        let file = BufWriter::new(File::create(path).context(context)?);
        let mut writer = Writer::new(file, program, &interface).context(context)?;
        writer.flush().context(context)?;
        Ok(Self { writer, path: path.to_owned(), stats, begin_unix_ns: now_unix_ns() })
    }

    fn write_frame(&mut self, arrival: &ReceivedFrame, buffer: &[u8], limit_bytes: u64) -> Result<()> {
        if self.writer.written_bytes() >= limit_bytes {
            self.stats.left_out_frames += 1;
            return Ok(());
        }
        let &ReceivedFrame { at_unix_ns, direction, wire_bytes, kept_bytes, .. } = arrival;
        let frame = Frame { at_unix_ns, direction, wire_bytes, bytes: &buffer[..kept_bytes] };
        self.stats.frames += 1;
        self.writer.frame(&frame).context(|| format!("write {}", self.path.display()))
    }

    fn finish(&mut self) -> Result<()> {
        self.writer
            .finish(self.begin_unix_ns, now_unix_ns(), self.stats.frames)
            .context(|| format!("write {}", self.path.display()))?;
        self.stats.bytes = self.writer.written_bytes();
        Ok(())
    }
}
