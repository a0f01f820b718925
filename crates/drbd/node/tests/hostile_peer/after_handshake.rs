//! Misbehaviour after the handshake: stray acknowledgements, unrequested data, out-of-range sectors, floods,
//! and a peer that reads no replies.

use std::io::{ErrorKind, Write};
use std::time::{Duration, Instant};

use drbd_format::names::{ConnectionState, DiskState};
use drbd_format::wire::{BlockAck, BlockRequest, Data, DataFlags, Packet, Sizes};

use crate::daemon::{Daemon, is_closed, resident_kib};

/// A sector number far beyond the end of any device.
const FAR: u64 = 1 << 50;

/// The most daemon memory, in KiB, that the test allows a peer to tie up by flooding it with requests: 8 MiB
/// for `max-buffers`, plus room for the socket buffers at both ends.
const HELD_KIB_MAX: u64 = 64 << 10;

fn ack(sector: u64, block_id: u64) -> BlockAck {
    BlockAck { sector, block_id, blksize: 4096, seq_num: 1 }
}

fn data(sector: u64, block_id: u64) -> Data {
    Data { sector, block_id, seq_num: 1, flags: DataFlags::SEND_WRITE_ACK }
}

/// Each invalid packet is ignored or ends its connection. The disk stays unchanged, and the next peer is
/// accepted.
#[test]
fn invalid_packets_affect_only_their_own_connection() {
    let daemon = Daemon::with_disk();
    let neighbour = Daemon::with_disk();
    let mut other_peer = neighbour.handshake();
    let request = |sector, blksize| BlockRequest { sector, block_id: u64::MAX, blksize };
    let on_meta = [
        Packet::WriteAck(ack(0, 77)),
        Packet::RsWriteAck(ack(0, u64::MAX)),
        Packet::Superseded(ack(8, 1)),
        Packet::NegAck(ack(FAR, 77)),
        Packet::NegDreply(ack(0, 77)),
        Packet::OvResult(ack(FAR, 4712)),
        Packet::BarrierAck { barrier: 99, set_size: 5 },
        Packet::StateChgReply(1),
    ];
    let on_data = [
        (Packet::RsDataReply(data(0, u64::MAX)), 4096),
        (Packet::DataReply(data(0, 77)), 4096),
        (Packet::RsDeallocated { sector: 0, blksize: 4096 }, 0),
        (Packet::Data(data(FAR, 1)), 4096),
        (Packet::Data(data(0, 1)), 4097),
        (Packet::Trim { data: data(FAR, 1), size: u32::MAX }, 0),
        (Packet::DataRequest(request(0, u32::MAX)), 0),
        (Packet::RsDataRequest(request(FAR, 4096)), 0),
        (Packet::OutOfSync { sector: FAR, blksize: 4096 }, 0),
        (Packet::Bitmap(vec![0xff; 4080]), 0),
        (Packet::SyncUuid(7), 0),
    ];
    let invalid_packets = on_meta.into_iter().map(|packet| (packet, None));
    for (packet, data_bytes) in
        invalid_packets.chain(on_data.into_iter().map(|(packet, bytes)| (packet, Some(bytes))))
    {
        let mut peer = daemon.handshake();
        match data_bytes {
            None => peer.send_on_meta(&packet),
            Some(bytes) => peer.send(&packet, bytes),
        }
        let is_alive = peer.answers_ping();
        assert!(is_alive || is_closed(peer.data), "{packet:?}: neither answered nor closed");
        assert!(daemon.is_untouched(), "{packet:?} changed the disk");
        let disk = daemon.status().devices[0].disk;
        assert_eq!(disk, DiskState::UpToDate, "{packet:?}");
    }
    daemon.handshake();
    assert!(other_peer.answers_ping(), "another resource's connection was affected");
}

/// A peer that sends requests but reads no replies is throttled and ties up bounded memory. Once its socket
/// is full, it is dropped after `ko-count` timeouts. Small replies may take a long time to fill the socket.
#[test]
fn peer_that_reads_no_replies_is_throttled_and_dropped() {
    let neighbour = Daemon::with_disk();
    let mut other_peer = neighbour.handshake();
    let request = |blksize| BlockRequest { sector: 0, block_id: 7, blksize };
    let sizes = Sizes {
        d_size: 32_000,
        u_size: 0,
        c_size: 8,
        max_bio_size: 1 << 20,
        queue_order_type: 0,
        dds_flags: 0,
        limits: None,
    };
    for (packet, fills) in [
        (Packet::DataRequest(request(1 << 20)), true),
        (Packet::RsThinReq(request(4096)), false),
        (Packet::Sizes(sizes), false),
    ] {
        let daemon = Daemon::with_disk();
        let mut peer = daemon.handshake();
        let before = resident_kib();
        let flood = peer.packet(&packet, 0).repeat(1000);
        peer.data.set_write_timeout(Some(Duration::from_millis(200))).unwrap();
        let begun = Instant::now();
        let mut sent = 0;
        let mut highest = 0;
        while daemon.status().connection == ConnectionState::Connected {
            if begun.elapsed() > if fills { Duration::from_secs(60) } else { Duration::from_secs(5) } {
                assert!(!fills, "{packet:?}: the peer was never dropped");
                break;
            }
            match peer.data.write(&flood[sent % flood.len()..]) {
                Ok(bytes) => sent += bytes,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => break,
            }
            highest = highest.max(resident_kib().saturating_sub(before));
            assert!(highest < HELD_KIB_MAX, "{highest} KiB are held for answers to {packet:?}");
            // Keep the connection from timing out for lack of pings.
            peer.send_on_meta(&Packet::Ping);
        }
        println!("{sent} bytes of {packet:?}: {highest} KiB held at most in {:?}", begun.elapsed());
        assert!(other_peer.answers_ping(), "another resource's connection was affected");
    }
}
