//! Probes that run inside servers: baselines of the network and disks without DRBD, and lock and write
//! latencies.

use std::fs::{File, OpenOptions};
use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::Subcommand;
use cluster_engine::dlm::{ClientEvent, ClientRequest, Flags, LockResult, Mode};
use control::{Client, frame};

/// The size of a request in the network round-trip benchmark, chosen to match a 4 KiB write that DRBD
/// replicates.
const REQUEST_BYTES: usize = 4096;
/// The size of a reply in the network round-trip benchmark, chosen to match a DRBD acknowledgement.
const REPLY_BYTES: usize = 24;
const ROUND_TRIPS: usize = 5000;
const CHUNK_BYTES: usize = 1 << 20;

/// A small measurement program that a benchmark runs inside a lab server.
#[derive(Subcommand)]
pub enum Probe {
    /// Serve the round-trip benchmark: reply to each request of one `ask` client
    Echo { address: SocketAddr },
    /// Send requests to an `echo` server, and print the median round trip time in microseconds
    Ask { address: SocketAddr },
    /// Write what one client sends to a device, and acknowledge once it is on stable storage
    Take { address: SocketAddr, device: PathBuf },
    /// Send a device's contents, and print the rate in MiB/s
    Give { address: SocketAddr, device: PathBuf },
    /// Print the median lock latency in microseconds, with a local and with a remote master
    Locks {
        /// Act as the remote master: hold the locks until a line arrives on stdin
        #[arg(long)]
        keep: bool,
    },
    /// Write to a file alternately with another node, and print the median microseconds of a write after the
    /// other node's and after one's own
    Turns {
        address: SocketAddr,
        file: PathBuf,
        /// Make the first write; the other node then alternates with this one
        #[arg(long)]
        begins: bool,
    },
    /// Write to a file for one second, and print the number of writes
    Writes { file: PathBuf },
}

/// Runs one of the benchmarks' small measurement programs inside a lab server, and prints its result.
pub fn run(probe: &Probe) -> anyhow::Result<()> {
    match probe {
        Probe::Echo { address } => echo(*address),
        Probe::Ask { address } => ask(*address),
        Probe::Take { address, device } => take(*address, device),
        Probe::Give { address, device } => give(*address, device),
        Probe::Locks { keep } => locks(*keep),
        Probe::Turns { address, file, begins } => turns(*address, file, *begins),
        Probe::Writes { file } => writes(file),
    }
}

/// The number of DLM lock resources that one latency measurement uses.
const NAMES: u64 = 2000;
const TURNS: usize = 200;
const TIMEOUT: Duration = Duration::from_secs(30);

fn median_us(times: &mut [Duration]) -> f64 {
    times.sort();
    times.get(times.len() / 2).copied().unwrap_or_default().as_secs_f64() * 1e6
}

fn locks(keep: bool) -> anyhow::Result<()> {
    let mut to = Client::connect(&cluster_conf::dlm_client_socket(), TIMEOUT)?.into_stream();
    let mut from = BufReader::new(to.try_clone()?);
    frame::send(&mut to, "order", None, &ClientRequest::Join("bench".to_owned()))?;
    let mut receive =
        || frame::receive(&mut from, "news", None).and_then(|payload| frame::decode("news", &payload));
    ensure!(matches!(receive()?, ClientEvent::Joined { .. }), "no lockspace");
    let mut lock = |number: u64, name: String, mode: Mode| {
        let name = name.into_bytes();
        let flags = Flags::default();
        let begun = Instant::now();
        frame::send(
            &mut to,
            "order",
            None,
            &ClientRequest::Lock { lock: number, name, mode, flags, wants_bast: false },
        )?;
        let event = receive()?;
        ensure!(matches!(event, ClientEvent::Completion { result: LockResult::Granted, .. }), "{event:?}");
        Ok(begun.elapsed())
    };
    if keep {
        for number in 0..NAMES {
            lock(number, format!("there {number}"), Mode::Nl)?;
        }
        println!("ready");
        std::io::stdin().read_line(&mut String::new())?;
        return Ok(());
    }
    for (at, place) in (0..).zip(["here", "there"]) {
        // The first node to lock a resource becomes its master.
        if place == "here" {
            for number in 0..NAMES {
                lock(number, format!("{place} {number}"), Mode::Nl)?;
            }
        }
        let times =
            (0..NAMES).map(|number| lock((at + 1) * NAMES + number, format!("{place} {number}"), Mode::Pr));
        println!("{:.1}", median_us(&mut times.collect::<anyhow::Result<Vec<_>>>()?));
    }
    Ok(())
}

fn turns(address: SocketAddr, file: &Path, begins: bool) -> anyhow::Result<()> {
    let mut other = if begins { client(address)? } else { TcpStream::connect(address)? };
    other.set_nodelay(true)?;
    let file = OpenOptions::new().write(true).open(file)?;
    let mut after_theirs = Vec::new();
    let mut after_own = Vec::new();
    for turn in 0..TURNS {
        if turn > 0 || !begins {
            other.read_exact(&mut [0])?;
        }
        for times in [&mut after_theirs, &mut after_own] {
            let begun = Instant::now();
            file.write_all_at(&turn.to_le_bytes(), 0)?;
            times.push(begun.elapsed());
        }
        other.write_all(&[1])?;
    }
    println!("{:.1}\n{:.1}", median_us(&mut after_theirs), median_us(&mut after_own));
    Ok(())
}

fn writes(file: &Path) -> anyhow::Result<()> {
    let file = OpenOptions::new().write(true).open(file)?;
    let begun = Instant::now();
    let mut count = 0_u64;
    while begun.elapsed() < Duration::from_secs(1) {
        file.write_all_at(&count.to_le_bytes(), 0)?;
        count += 1;
    }
    println!("{count}");
    Ok(())
}

fn client(address: SocketAddr) -> anyhow::Result<TcpStream> {
    let listener = TcpListener::bind(address)?;
    println!("ready");
    let (stream, _) = listener.accept()?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn echo(address: SocketAddr) -> anyhow::Result<()> {
    let mut stream = client(address)?;
    let mut request = vec![0; REQUEST_BYTES];
    for _ in 0..ROUND_TRIPS {
        stream.read_exact(&mut request)?;
        stream.write_all(&request[..REPLY_BYTES])?;
    }
    Ok(())
}

fn ask(address: SocketAddr) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    let request = vec![1; REQUEST_BYTES];
    let mut answer = [0; REPLY_BYTES];
    let mut times = Vec::with_capacity(ROUND_TRIPS);
    for _ in 0..ROUND_TRIPS {
        let sent_at = Instant::now();
        stream.write_all(&request)?;
        stream.read_exact(&mut answer)?;
        times.push(sent_at.elapsed());
    }
    times.sort();
    println!("{:.1}", times[ROUND_TRIPS / 2].as_secs_f64() * 1e6);
    Ok(())
}

fn direct(device: &Path, write: bool) -> std::io::Result<File> {
    let flags = rustix::fs::OFlags::DIRECT.bits() as i32;
    OpenOptions::new().read(!write).write(write).custom_flags(flags).open(device)
}

/// Allocates a buffer with room for [`aligned`] to align it for direct I/O.
fn chunk() -> Vec<u8> {
    vec![0; CHUNK_BYTES + 4096]
}

fn aligned(chunk: &mut [u8]) -> &mut [u8] {
    let skip = chunk.as_ptr().align_offset(4096);
    &mut chunk[skip..skip + CHUNK_BYTES]
}

fn take(address: SocketAddr, device: &Path) -> anyhow::Result<()> {
    let mut stream = client(address)?;
    let mut file = direct(device, true)?;
    let mut chunk = chunk();
    let chunk = aligned(&mut chunk);
    let mut length = [0; 8];
    stream.read_exact(&mut length)?;
    for _ in 0..u64::from_le_bytes(length) {
        stream.read_exact(chunk)?;
        file.write_all(chunk)?;
    }
    file.sync_data()?;
    stream.write_all(&[1])?;
    Ok(())
}

/// Sends a device's contents over TCP in fixed-size chunks, omitting a partial last chunk, and prints the
/// rate in MiB/s.
fn give(address: SocketAddr, device: &Path) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect(address)?;
    let size = rustix::fs::seek(File::open(device)?, rustix::fs::SeekFrom::End(0))?;
    let chunks = size / CHUNK_BYTES as u64;
    let mut file = direct(device, false)?;
    let mut chunk = chunk();
    let chunk = aligned(&mut chunk);
    let begun = Instant::now();
    stream.write_all(&chunks.to_le_bytes())?;
    for _ in 0..chunks {
        file.read_exact(chunk)?;
        stream.write_all(chunk)?;
    }
    stream.read_exact(&mut [0])?;
    println!("{:.1}", chunks as f64 / begun.elapsed().as_secs_f64());
    Ok(())
}
