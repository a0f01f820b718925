//! Limits the connections to a service whose callers have not yet shown that they are cluster nodes. Each costs a thread.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use threads::{Condvar, Mutex, MutexGuard};

use crate::host::Socket;

const PENDING_MAX: usize = 64;

type Pending = Vec<(IpAddr, Arc<dyn Socket>)>;

/// Invariant: at most `PENDING_MAX` tickets exist. A further caller displaces the oldest connection of the address
/// that has the most, so that one host cannot lock out the others.
#[derive(Default)]
pub struct Admission {
    /// The oldest first.
    pending: Mutex<Pending>,
    released: Condvar,
}

/// A connection may be displaced until its ticket is dropped.
pub struct Ticket {
    admission: Arc<Admission>,
    socket: Arc<dyn Socket>,
}

impl Admission {
    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock()
    }

    /// Serves a new connection on a thread of its own, or closes it if no thread is left.
    pub fn spawn(
        self: &Arc<Self>,
        socket: Arc<dyn Socket>,
        caller: IpAddr,
        serve: impl FnOnce(Arc<dyn Socket>, Ticket) + Send + 'static,
    ) {
        let mut pending = self.pending();
        while pending.len() >= PENDING_MAX {
            let mut shares: BTreeMap<IpAddr, usize> = BTreeMap::new();
            pending.iter().for_each(|(address, _)| *shares.entry(*address).or_default() += 1);
            if let Some((_, oldest)) = pending.iter().rev().max_by_key(|(address, _)| shares[address]) {
                oldest.shutdown();
            }
            pending = self.released.wait(pending);
        }
        pending.push((caller, Arc::clone(&socket)));
        drop(pending);
        let ticket = Ticket { admission: Arc::clone(self), socket: Arc::clone(&socket) };
        let _ = threads::spawn_named("caller", move || serve(socket, ticket));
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

    use std::net::TcpStream;

    use super::*;
    use crate::host::{Network, SocketIo, System};

    #[test]
    fn a_flood_displaces_only_the_pending_connections_of_its_own_address() {
        let listener = System::default().listen(([127, 0, 0, 1], 0).into()).unwrap();
        let admission = Arc::new(Admission::default());
        let call = |host: u8| {
            let caller = TcpStream::connect(listener.address()).unwrap();
            admission.spawn(listener.accept().unwrap().0, [127, 0, 0, host].into(), |socket, ticket| {
                let mut stream = SocketIo(socket);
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
        let other = call(2);
        let admitted = call(1);
        assert!(answers(&admitted));
        let flood: Vec<_> = (0..2 * PENDING_MAX).map(|_| call(1)).collect();
        assert_eq!(admission.pending().len(), PENDING_MAX);
        assert_eq!(
            [&other, &admitted, &flood[0], flood.last().unwrap()].map(answers),
            [true, true, false, true]
        );
    }
}
