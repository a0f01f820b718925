//! A TCP relay between two DRBD nodes that can corrupt a byte in transit.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::Context;

use crate::tutorial::{PORT, Seat};
use crate::uml::Segment;

/// The pattern that the relay corrupts. A block filled with it contains a whole copy however the stream is
/// segmented.
pub const MARK: &str = "spoil-me-on-the-wire\n";

/// The relay's address on the segment.
const ADDRESS: &str = "172.16.16.9";

#[derive(Default)]
struct Orders {
    /// Corrupt the next mark that passes. Cleared once that has happened.
    spoil: AtomicBool,
    end: AtomicBool,
}

/// Relays connections to both nodes until dropped.
pub struct Relay {
    orders: Arc<Orders>,
}

impl Relay {
    /// Starts listening on the segment.
    pub fn start(segment: &Segment) -> anyhow::Result<Self> {
        segment.sit_at(ADDRESS)?;
        let relay = Self { orders: Arc::default() };
        for seat in Seat::ALL {
            let listener = TcpListener::bind(address_for(seat)).context("the relay's address")?;
            let orders = Arc::clone(&relay.orders);
            thread::spawn(move || {
                for dialled in listener.incoming().take_while(|_| !orders.end.load(Ordering::Relaxed)) {
                    // If the target is unreachable, the caller's connection is simply closed.
                    let _ = dialled.and_then(|dialled| connect(dialled, seat, &orders));
                }
            });
        }
        Ok(relay)
    }

    /// Flips a bit in the next [`MARK`] that passes.
    pub fn spoil_next(&self) {
        self.orders.spoil.store(true, Ordering::Relaxed);
    }

    /// Whether the corruption requested by [`Self::corrupt_next`] has happened.
    pub fn has_spoilt(&self) -> bool {
        !self.orders.spoil.load(Ordering::Relaxed)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.orders.end.store(true, Ordering::Relaxed);
        // Connect once, to wake each listener from accept(2).
        for seat in Seat::ALL {
            let _ = TcpStream::connect(address_for(seat));
        }
    }
}

/// The address at which the relay forwards to this node.
pub fn address_for(seat: Seat) -> SocketAddr {
    let address = ADDRESS.parse().expect("an address");
    SocketAddr::new(address, PORT + 1 + seat as u16)
}

fn connect(dialled: TcpStream, seat: Seat, orders: &Arc<Orders>) -> io::Result<()> {
    let onward = TcpStream::connect((seat.address(), PORT))?;
    for stream in [&dialled, &onward] {
        stream.set_nodelay(true)?;
    }
    for (from, to) in [(dialled.try_clone()?, onward.try_clone()?), (onward, dialled)] {
        let orders = Arc::clone(orders);
        thread::spawn(move || carry(from, to, &orders));
    }
    Ok(())
}

/// Copies bytes until either end closes, then shuts both down.
fn carry(mut from: TcpStream, mut to: TcpStream, orders: &Orders) {
    let mut bytes = vec![0; 64 << 10];
    while let Ok(count @ 1..) = from.read(&mut bytes) {
        let passing = &mut bytes[..count];
        if orders.spoil.load(Ordering::Relaxed)
            && let Some(at) = passing.windows(MARK.len()).position(|window| window == MARK.as_bytes())
            && orders.spoil.swap(false, Ordering::Relaxed)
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
