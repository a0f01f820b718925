//! Tests of what the requests of an application wait for, with each replication protocol.

use drbd_api::admin::{NetOptions, ReplicationProtocol};
use drbd_engine::event::{AdminCommand, Event, IoRequest, IoRequestId};
use drbd_format::names::{ConnectionState as C, DiskState as D};

use crate::two_nodes::pair::Pair;
use crate::two_nodes::timeouts::{settle, write};

#[test]
fn a_flush_waits_for_the_peers_disk_with_every_protocol() {
    use ReplicationProtocol::{A, B, C as Synchronous};
    for (protocol, completed_early) in [(A, 1), (B, 1), (Synchronous, 0)] {
        let mut pair = Pair::in_sync(1);
        for n in 0..2 {
            let options = NetOptions { protocol, ..NetOptions::default() };
            assert_eq!(pair.run_command(n, AdminCommand::NetOptions(options)), 0);
            settle(&mut pair);
        }
        pair.hung = Some(1);
        write(&mut pair, 1, 8);
        settle(&mut pair);
        let request = IoRequestId(1);
        let op = IoRequest::Flush;
        pair.handle(0, Event::Submit { volume: 0, request, op, payload: None });
        settle(&mut pair);
        assert_eq!(pair.completed.len(), completed_early, "{protocol:?}: {:?}", pair.completed);
        assert!(!pair.completed.contains(&(request, true)), "{protocol:?}");
        pair.hung = None;
        pair.until_holds(|pair| pair.completed.contains(&(request, true)));
        assert_eq!(pair.state(0), (C::Connected, D::UpToDate, D::UpToDate), "{protocol:?}");
    }
}
