//! Relays a forward's connections: accepts on the host's loopback interface and connects from inside the
//! server's network namespace.

use std::io::{self, Write};
use std::net::{IpAddr, Shutdown, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::error::{Context, Error, Result};
use crate::incarnation::Incarnation;
use crate::layout::Lab;
use crate::netns;
use crate::state::Records;

/// The maximum number of concurrent connections through one port forward from the host into the test lab.
/// Further ones wait.
const CONNECTIONS_MAX: usize = 64;

/// The connect timeout for each of the server's addresses.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause after a failed accept, for example when descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

struct Relay {
    lab: Lab,
    server: String,
    server_port: u16,
    active: Mutex<usize>,
    slot_freed: Condvar,
    /// The last connection error. Repeats are not printed, because a browser opens many connections.
    last_error: Mutex<String>,
}

/// Counts one relayed TCP connection against its port forward's limit of [`CONNECTIONS_MAX`], until it is
/// dropped.
struct Slot(Arc<Relay>);

impl Slot {
    fn acquire(relay: &Arc<Relay>) -> Self {
        let mut active = relay.active.lock();
        let full = |active: &mut usize| *active >= CONNECTIONS_MAX;
        relay.slot_freed.wait_while(&mut active, full);
        *active += 1;
        Self(relay.clone())
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        *self.0.active.lock() -= 1;
        self.0.slot_freed.notify_one();
    }
}

/// Starts threads that forward each connection accepted on `listeners` to `server_port` of a server in the
/// test lab. They run until the process exits.
pub fn start(lab: &Lab, listeners: Vec<TcpListener>, server: String, server_port: u16) -> Result<()> {
    let relay = Arc::new(Relay {
        lab: lab.clone(),
        server,
        server_port,
        active: Mutex::new(0),
        slot_freed: Condvar::new(),
        last_error: Mutex::default(),
    });
    for listener in listeners {
        let relay = relay.clone();
        thread::Builder::new()
            .spawn(move || accept(&relay, &listener))
            .context(|| "start a thread of the forward".into())?;
    }
    Ok(())
}

fn accept(relay: &Arc<Relay>, listener: &TcpListener) {
    loop {
        let Ok((client, _)) = listener.accept() else {
            thread::sleep(ACCEPT_PAUSE);
            continue;
        };
        let slot = Slot::acquire(relay);
        // If no thread can be started, the connection closes and its slot is released.
        let _ = thread::Builder::new().spawn(move || {
            let relay = &slot.0;
            let why = match relay.connect() {
                Ok(server) => {
                    relay_both_ways(&client, &server);
                    String::new()
                }
                Err(error) => {
                    reset(&client);
                    error.to_string()
                }
            };
            relay.report(why);
        });
    }
}

/// Makes the connection end with a reset, so that the client sees a failure rather than an empty response.
fn reset(client: &TcpStream) {
    // With a zero linger time, close sends RST.
    let _ = rustix::net::sockopt::set_socket_linger(client, Some(Duration::ZERO));
}

impl Relay {
    /// Connects to the first of the server's addresses that accepts. Loopback is not tried, because services
    /// there are private to the server.
    fn connect(&self) -> Result<TcpStream> {
        let Self { lab, server: name, server_port, .. } = self;
        let records = Records::load(lab)?;
        let server = records.server("forward", name)?;
        let off = || Error::refused(format!("forward: server {name} is off; `nova start {name}` boots it"));
        let incarnation = Incarnation::running(lab, server.id)?.ok_or_else(off)?;
        let namespaces = incarnation.init.pidfd().ok_or_else(off)?;
        let v4 = server.nics.iter().map(|nic| IpAddr::V4(nic.address));
        let v6 = server.nics.iter().filter_map(|nic| nic.address_v6.map(IpAddr::V6));
        let addresses: Vec<IpAddr> = v4.chain(v6).collect();
        let connect = || {
            let mut last = io::Error::other("the server has no interface");
            for &address in &addresses {
                match TcpStream::connect_timeout(&(address, *server_port).into(), CONNECT_TIMEOUT) {
                    Ok(stream) => return Ok(stream),
                    Err(error) => last = error,
                }
            }
            Err(last)
        };
        netns::inside(namespaces.as_fd(), connect)
            .context(|| format!("forward: server {name} port {server_port}"))
    }

    fn report(&self, why: String) {
        let mut last_error = self.last_error.lock();
        if !why.is_empty() && *last_error != why {
            // The terminal may be closed.
            let _ = writeln!(io::stderr(), "{why}");
        }
        *last_error = why;
    }
}

/// Copies data in both directions until both have ended. A half-close is passed on.
fn relay_both_ways(client: &TcpStream, server: &TcpStream) {
    thread::scope(|scope| {
        let back = thread::Builder::new().spawn_scoped(scope, || relay_one_way(server, client));
        if back.is_ok() {
            relay_one_way(client, server);
        }
    });
}

fn relay_one_way(mut from: &TcpStream, mut to: &TcpStream) {
    if io::copy(&mut from, &mut to).is_ok() {
        let _ = to.shutdown(Shutdown::Write);
        return;
    }
    // One side has failed, so close both directions.
    for stream in [from, to] {
        let _ = stream.shutdown(Shutdown::Both);
    }
}
