//! Limits the connections to a service whose callers have not yet shown that they are cluster nodes. Each costs a thread.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const PENDING_MAX: usize = 64;

/// The pause after accept(2) has failed, which usually means that descriptors have run out.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// Invariant: at most `PENDING_MAX` tickets exist. A further caller displaces the oldest connection of the address
/// that has the most, so that one host cannot lock out the others.
#[derive(Default)]
pub struct Admission {
    /// The oldest first.
    pending: Mutex<Vec<(IpAddr, Arc<TcpStream>)>>,
    released: Condvar,
}

/// A connection may be displaced until its ticket is dropped.
pub struct Ticket {
    admission: Arc<Admission>,
    socket: Arc<TcpStream>,
}

/// Listens with the longest queue that the system allows, so that a burst of callers does not make the kernel drop a
/// node's attempt.
///
/// # Errors
/// If the address cannot be bound.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let listener: TcpListener = TcpListener::bind(address)?;
    rustix::net::listen(&listener, i32::MAX)?;
    Ok(listener)
}

/// Wakes the thread that waits in [`accept`].
pub fn stop(listener: &TcpListener) {
    let _ = rustix::net::shutdown(listener, rustix::net::Shutdown::Both);
}

/// Returns the next connection and its caller, or `None` once the listener has been shut down.
pub fn accept(listener: &TcpListener) -> Option<(TcpStream, IpAddr)> {
    loop {
        match listener.accept() {
            Ok((stream, caller)) => return Some((stream, caller.ip().to_canonical())),
            Err(why) if why.kind() == io::ErrorKind::InvalidInput => return None,
            Err(_) => std::thread::sleep(ACCEPT_RETRY),
        }
    }
}

impl Admission {
    fn pending(&self) -> MutexGuard<'_, Vec<(IpAddr, Arc<TcpStream>)>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Serves a new connection on a thread of its own, or closes it if no thread or descriptor is left.
    pub fn spawn(
        self: &Arc<Self>,
        stream: TcpStream,
        caller: IpAddr,
        serve: impl FnOnce(TcpStream, Ticket) + Send + 'static,
    ) {
        let Ok(socket) = stream.try_clone().map(Arc::new) else { return };
        let mut pending: MutexGuard<'_, Vec<(IpAddr, Arc<TcpStream>)>> = self.pending();
        while pending.len() >= PENDING_MAX {
            let mut shares: BTreeMap<IpAddr, usize> = BTreeMap::new();
            pending.iter().for_each(|(address, _)| *shares.entry(*address).or_default() += 1);
            if let Some((_, oldest)) = pending.iter().rev().max_by_key(|(address, _)| shares[address]) {
                let _ = oldest.shutdown(Shutdown::Both);
            }
            pending = self.released.wait(pending).unwrap_or_else(PoisonError::into_inner);
        }
        pending.push((caller, Arc::clone(&socket)));
        drop(pending);
        let ticket: Ticket = Ticket { admission: Arc::clone(self), socket };
        let _ = std::thread::Builder::new().spawn(move || serve(stream, ticket));
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.admission.pending().retain(|(_, socket)| !Arc::ptr_eq(socket, &self.socket));
        self.admission.released.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use super::*;

    #[test]
    fn a_flood_displaces_only_the_pending_connections_of_its_own_address() {
        let (listener, admission) =
            (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(Admission::default()));
        let call = |host: u8| {
            let caller = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            admission.spawn(accept(&listener).unwrap().0, [127, 0, 0, host].into(), |mut stream, ticket| {
                let mut ticket = Some(ticket);
                while stream.read_exact(&mut [0]).is_ok() {
                    drop(ticket.take());
                    let _ = stream.write_all(&[1]);
                }
            });
            caller
        };
        let answers = |mut caller: &TcpStream| {
            caller.write_all(&[0]).and_then(|()| caller.read_exact(&mut [0])).is_ok()
        };
        let (other, admitted) = (call(2), call(1));
        assert!(answers(&admitted));
        let flood: Vec<_> = (0..2 * PENDING_MAX).map(|_| call(1)).collect();
        assert_eq!(admission.pending().len(), PENDING_MAX);
        assert_eq!(
            [&other, &admitted, &flood[0], flood.last().unwrap()].map(answers),
            [true, true, false, true]
        );
    }
}
