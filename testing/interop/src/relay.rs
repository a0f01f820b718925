//! A TCP relay between two DRBD nodes that can corrupt a byte in transit.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::Context;

use crate::tutorial::{Host, PORT};
use crate::uml::Segment;

/// The text that the test relay corrupts in transit. A block filled with it contains a whole copy however TCP
/// segments the stream.
pub const MARK: &str = "spoil-me-on-the-wire\n";

/// The IP address of the TCP relay that the tests place between two DRBD nodes to corrupt their traffic.
const ADDRESS: &str = "172.16.16.9";

#[derive(Default)]
struct Controls {
    /// Tells the relay to corrupt the next [`MARK`] pattern in the stream. Cleared once that has happened.
    corrupt: AtomicBool,
    end: AtomicBool,
}

/// A TCP relay between the two DRBD test nodes that can corrupt a byte in transit. It runs until dropped.
pub struct Relay {
    controls: Arc<Controls>,
}

impl Relay {
    /// Starts the relay, which listens on the test network.
    pub fn start(segment: &Segment) -> anyhow::Result<Self> {
        segment.add_address(ADDRESS)?;
        let relay = Self { controls: Arc::default() };
        for seat in Host::ALL {
            let listener = TcpListener::bind(address_for(seat)).context("the relay's address")?;
            let controls = Arc::clone(&relay.controls);
            thread::spawn(move || {
                for accepted in listener.incoming().take_while(|_| !controls.end.load(Ordering::Relaxed)) {
                    // If the target is unreachable, the caller's connection is simply closed.
                    let _ = accepted.and_then(|accepted| connect(accepted, seat, &controls));
                }
            });
        }
        Ok(relay)
    }

    /// Makes the relay flip a bit in the next occurrence of the text [`MARK`] in the traffic between the two
    /// DRBD nodes.
    pub fn corrupt_next(&self) {
        self.controls.corrupt.store(true, Ordering::Relaxed);
    }

    /// Whether the corruption requested by [`Self::corrupt_next`] has happened.
    pub fn has_corrupted(&self) -> bool {
        !self.controls.corrupt.load(Ordering::Relaxed)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.controls.end.store(true, Ordering::Relaxed);
        // Connect once, to wake each listener from accept(2).
        for seat in Host::ALL {
            let _ = TcpStream::connect(address_for(seat));
        }
    }
}

/// The relay's address whose connections are forwarded to the given DRBD test node.
pub fn address_for(seat: Host) -> SocketAddr {
    let address = ADDRESS.parse().expect("an address");
    SocketAddr::new(address, PORT + 1 + seat as u16)
}

fn connect(accepted: TcpStream, seat: Host, controls: &Arc<Controls>) -> io::Result<()> {
    let onward = TcpStream::connect((seat.address(), PORT))?;
    for stream in [&accepted, &onward] {
        stream.set_nodelay(true)?;
    }
    for (from, to) in [(accepted.try_clone()?, onward.try_clone()?), (onward, accepted)] {
        let controls = Arc::clone(controls);
        thread::spawn(move || forward(from, to, &controls));
    }
    Ok(())
}

/// Copies bytes between two TCP connections until either closes, then shuts both down. Flips a bit in transit
/// when `controls` asks for that.
fn forward(mut from: TcpStream, mut to: TcpStream, controls: &Controls) {
    let mut bytes = vec![0; 64 << 10];
    while let Ok(count @ 1..) = from.read(&mut bytes) {
        let passing = &mut bytes[..count];
        if controls.corrupt.load(Ordering::Relaxed)
            && let Some(at) = passing.windows(MARK.len()).position(|window| window == MARK.as_bytes())
            && controls.corrupt.swap(false, Ordering::Relaxed)
        {
            passing[at] ^= 1;
        }
        if to.write_all(passing).is_err() {
            break;
        }
    }
    for stream in [from, to] {
        let _ = stream.shutdown(Shutdown::Both);
    }
}
