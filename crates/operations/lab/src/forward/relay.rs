//! Relays a forward's connections: accepts on the host's loopback interface and connects from inside the
//! server's network namespace.

use std::io::{self, Write};
use std::net::{IpAddr, Shutdown, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use crate::error::{Doing, Error, Result};
use crate::life::Life;
use crate::netns;
use crate::place::Lab;
use crate::state::Records;

/// The maximum number of concurrent connections. Further ones wait.
const CONNECTIONS_MAX: usize = 64;

/// The connect timeout for each of the server's addresses.
const CONNECT_PATIENCE: Duration = Duration::from_secs(5);

/// The pause after a failed accept, for example when descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

struct Relay {
    lab: Lab,
    server: String,
    server_port: u16,
    carried: Mutex<usize>,
    place_is_free: Condvar,
    /// The last connection error. Repeats are not printed, because a browser opens many connections.
    said: Mutex<String>,
}

/// One of the [`CONNECTIONS_MAX`] connection slots, released on drop.
struct Place(Arc<Relay>);

impl Place {
    fn wait(relay: &Arc<Relay>) -> Self {
        let carried = relay.carried.lock().unwrap_or_else(PoisonError::into_inner);
        let full = |carried: &mut usize| *carried >= CONNECTIONS_MAX;
        let mut carried =
            relay.place_is_free.wait_while(carried, full).unwrap_or_else(PoisonError::into_inner);
        *carried += 1;
        Self(relay.clone())
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        *self.0.carried.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        self.0.place_is_free.notify_one();
    }
}

/// Starts threads that relay connections from `listeners` until the process exits.
pub fn start(lab: &Lab, listeners: Vec<TcpListener>, server: String, server_port: u16) -> Result<()> {
    let relay = Arc::new(Relay {
        lab: lab.clone(),
        server,
        server_port,
        carried: Mutex::new(0),
        place_is_free: Condvar::new(),
        said: Mutex::default(),
    });
    for listener in listeners {
        let relay = relay.clone();
        thread::Builder::new()
            .spawn(move || accept(&relay, &listener))
            .doing(|| "start a thread of the forward".into())?;
    }
    Ok(())
}

fn accept(relay: &Arc<Relay>, listener: &TcpListener) {
    loop {
        let Ok((client, _)) = listener.accept() else {
            thread::sleep(ACCEPT_PAUSE);
            continue;
        };
        let place = Place::wait(relay);
        // If no thread can be started, the connection closes and its slot is released.
        let _ = thread::Builder::new().spawn(move || {
            let relay = &place.0;
            let why = match relay.reach() {
                Ok(server) => {
                    carry(&client, &server);
                    String::new()
                }
                Err(error) => {
                    refuse(&client);
                    error.to_string()
                }
            };
            relay.say(why);
        });
    }
}

/// Makes the connection end with a reset, so that the client sees a failure rather than an empty response.
fn refuse(client: &TcpStream) {
    // With a zero linger time, close sends RST.
    let _ = rustix::net::sockopt::set_socket_linger(client, Some(Duration::ZERO));
}

impl Relay {
    /// Connects to the first of the server's addresses that accepts. Loopback is not tried, because services
    /// there are private to the server.
    fn reach(&self) -> Result<TcpStream> {
        let Self { lab, server: name, server_port, .. } = self;
        let records = Records::load(lab)?;
        let server = records.server("forward", name)?;
        let off = || Error::refused(format!("forward: server {name} is off; `nova start {name}` boots it"));
        let life = Life::running(lab, server.id)?.ok_or_else(off)?;
        let namespaces = life.init.pidfd().ok_or_else(off)?;
        let v4 = server.nics.iter().map(|nic| IpAddr::V4(nic.address));
        let v6 = server.nics.iter().filter_map(|nic| nic.address_v6.map(IpAddr::V6));
        let addresses: Vec<IpAddr> = v4.chain(v6).collect();
        let connect = || {
            let mut last = io::Error::other("the server has no interface");
            for &address in &addresses {
                match TcpStream::connect_timeout(&(address, *server_port).into(), CONNECT_PATIENCE) {
                    Ok(stream) => return Ok(stream),
                    Err(error) => last = error,
                }
            }
            Err(last)
        };
        netns::inside(namespaces.as_fd(), connect)
            .doing(|| format!("forward: server {name} port {server_port}"))
    }

    fn say(&self, why: String) {
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        if !why.is_empty() && *said != why {
            // The terminal may be closed.
            let _ = writeln!(io::stderr(), "{why}");
        }
        *said = why;
    }
}

/// Copies data in both directions until both have ended. A half-close is passed on.
fn carry(client: &TcpStream, server: &TcpStream) {
    thread::scope(|scope| {
        let back = thread::Builder::new().spawn_scoped(scope, || one_way(server, client));
        if back.is_ok() {
            one_way(client, server);
        }
    });
}

fn one_way(mut from: &TcpStream, mut to: &TcpStream) {
    if io::copy(&mut from, &mut to).is_ok() {
        let _ = to.shutdown(Shutdown::Write);
        return;
    }
    // One side has failed, so close both directions.
    for stream in [from, to] {
        let _ = stream.shutdown(Shutdown::Both);
    }
}
