//! The records that have arrived from a brick, until the reactor acts on them.

use std::io;

use gluster_rpc::client::protocol_error;
use gluster_rpc::{Inbox, Progress, Socket};
use parking_lot::Mutex;

/// One turn reads at most this often, and stops at this many bytes of complete records.
const READS_MAX: usize = 32;
const BYTES_MAX: usize = 256 << 10;

pub struct Reception {
    inbox: Mutex<Inbox>,
    /// In the order of arrival. It has its own lock, so that the reactor never waits for a copier's read.
    received: Mutex<Vec<io::Result<Vec<u8>>>>,
}

impl Reception {
    pub fn new(inbox: Inbox) -> Self {
        Self { inbox: inbox.into(), received: Mutex::default() }
    }

    pub fn receive(&self, socket: &Socket) {
        let mut inbox = self.inbox.lock();
        let mut records = Vec::new();
        let failure = read(&mut inbox, socket, &mut records).err();
        self.received.lock().extend(records.into_iter().map(Ok).chain(failure.map(Err)));
    }

    pub fn take(&self) -> Vec<io::Result<Vec<u8>>> {
        std::mem::take(&mut self.received.lock())
    }
}

fn read(inbox: &mut Inbox, socket: &Socket, records: &mut Vec<Vec<u8>>) -> io::Result<()> {
    let mut bytes: usize = 0;
    for _ in 0..READS_MAX {
        let progress = inbox.receive(socket)?;
        while let Some(record) = inbox.take_record(&mut Vec::new()).map_err(protocol_error)? {
            bytes += record.len();
            records.push(record);
        }
        if progress != Progress::Part || bytes >= BYTES_MAX {
            break;
        }
    }
    Ok(())
}
