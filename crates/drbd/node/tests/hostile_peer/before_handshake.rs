//! Misbehaviour before the handshake completes: non-DRBD bytes, silence, huge lengths and out-of-order
//! packets.

use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use drbd_format::wire::{Features, Packet};

use crate::daemon::{Daemon, encode_initial, is_closed, resident_kib};

#[test]
fn non_drbd_bytes_close_the_connection() {
    let daemon = Daemon::start();
    for first in [&b"GET / HTTP/1.0\r\n\r\n"[..], &[0; 64], &[0x83, 0x74, 0x02, 0x67, 0, 0, 0xff, 0xff]] {
        let mut stream = daemon.connect();
        stream.write_all(first).unwrap();
        assert!(is_closed(stream), "{first:x?}");
    }
    daemon.open_sockets();
}

#[test]
fn silent_connections_do_not_lock_out_the_peer() {
    let daemon = Daemon::start();
    let mut slow = daemon.connect();
    slow.write_all(&[0x83, 0x74]).unwrap();
    assert!(is_closed(slow), "an incomplete header");
    let silent: Vec<TcpStream> = (0..200).map(|_| daemon.connect()).collect();
    daemon.open_sockets();
    for stream in silent {
        assert!(is_closed(stream), "a silent connection");
    }
}

#[test]
fn claimed_lengths_allocate_no_memory() {
    let daemon = Daemon::start();
    let features =
        Packet::ConnectionFeatures(Features { protocol_min: 86, feature_flags: 0, protocol_max: 101 });
    let before = resident_kib();
    for length in [u32::MAX, 1 << 30, (1 << 20) + 4096] {
        let [mut data, meta] = daemon.open_sockets();
        // The header and body of a write to volume 0, without its payload.
        let mut claim = encode_initial(&features);
        claim.extend([0x86, 0x20, 0xec, 0x20, 0, 0, 0, 0]);
        claim.extend(length.to_be_bytes());
        claim.extend([0; 4 + 24]);
        data.write_all(&claim).unwrap();
        assert!(is_closed(data) && is_closed(meta), "a write of {length} bytes");
    }
    let grown = resident_kib().saturating_sub(before);
    assert!(grown < 32 << 10, "{grown} KiB were allocated for claimed lengths");
    daemon.open_sockets();
}

#[test]
fn out_of_order_packets_close_the_connection() {
    let daemon = Daemon::start();
    for packet in [
        Packet::PingAck,
        Packet::SyncUuid(7),
        Packet::Bitmap(vec![0; 512]),
        Packet::StateChgReply(1),
        Packet::AuthResponse(vec![1; 20]),
        Packet::InitialData,
    ] {
        let [mut data, meta] = daemon.open_sockets();
        data.write_all(&encode_initial(&packet)).unwrap();
        assert!(is_closed(data) && is_closed(meta), "{packet:?} instead of features");
    }
    daemon.open_sockets();
}

/// The timeout applies to the whole handshake, so sending one byte at a time does not extend it.
#[test]
fn trickled_handshake_times_out() {
    let daemon = Daemon::start();
    let [mut data, meta] = daemon.open_sockets();
    let features = encode_initial(&Packet::ConnectionFeatures(Features {
        protocol_min: 86,
        feature_flags: 0,
        protocol_max: 101,
    }));
    let begun = Instant::now();
    for byte in features {
        if data.write_all(&[byte]).is_err() {
            break;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    // Sending 80 bytes takes 8 s; the handshake times out after 1.2 s.
    assert!(is_closed(data) && is_closed(meta), "after {:?}", begun.elapsed());
    daemon.open_sockets();
}
