//! Misbehaviour before the handshake completes: non-DRBD bytes, silence, huge lengths and out-of-order
//! packets.

use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use drbd_format::wire::{Features, Packet};

use crate::daemon::{Daemon, bytes, is_closed, resident_kib};

#[test]
fn bytes_that_are_no_drbd_end_their_connection() {
    let daemon = Daemon::start();
    for first in [&b"GET / HTTP/1.0\r\n\r\n"[..], &[0; 64], &[0x83, 0x74, 0x02, 0x67, 0, 0, 0xff, 0xff]] {
        let mut stream = daemon.dial();
        stream.write_all(first).unwrap();
        assert!(is_closed(stream), "{first:x?}");
    }
    daemon.meet();
}

#[test]
fn who_says_nothing_does_not_keep_others_out() {
    let daemon = Daemon::start();
    let mut slow = daemon.dial();
    slow.write_all(&[0x83, 0x74]).unwrap();
    assert!(is_closed(slow), "an incomplete header");
    let silent: Vec<TcpStream> = (0..200).map(|_| daemon.dial()).collect();
    daemon.meet();
    for stream in silent {
        assert!(is_closed(stream), "a silent connection");
    }
}

#[test]
fn lengths_that_are_only_claimed_hold_no_memory() {
    let daemon = Daemon::start();
    let features =
        Packet::ConnectionFeatures(Features { protocol_min: 86, feature_flags: 0, protocol_max: 101 });
    let before = resident_kib();
    for length in [u32::MAX, 1 << 30, (1 << 20) + 4096] {
        let [mut data, meta] = daemon.meet();
        // The header and body of a write to volume 0, without its payload.
        let mut claim = bytes(&features);
        claim.extend([0x86, 0x20, 0xec, 0x20, 0, 0, 0, 0]);
        claim.extend(length.to_be_bytes());
        claim.extend([0; 4 + 24]);
        data.write_all(&claim).unwrap();
        assert!(is_closed(data) && is_closed(meta), "a write of {length} bytes");
    }
    let grown = resident_kib().saturating_sub(before);
    assert!(grown < 32 << 10, "{grown} KiB were allocated for claimed lengths");
    daemon.meet();
}

#[test]
fn packets_out_of_place_end_their_connection() {
    let daemon = Daemon::start();
    for packet in [
        Packet::PingAck,
        Packet::SyncUuid(7),
        Packet::Bitmap(vec![0; 512]),
        Packet::StateChgReply(1),
        Packet::AuthResponse(vec![1; 20]),
        Packet::InitialData,
    ] {
        let [mut data, meta] = daemon.meet();
        data.write_all(&bytes(&packet)).unwrap();
        assert!(is_closed(data) && is_closed(meta), "{packet:?} instead of features");
    }
    daemon.meet();
}

/// The timeout applies to the whole handshake, so sending one byte at a time does not extend it.
#[test]
fn a_handshake_byte_by_byte_is_too_slow() {
    let daemon = Daemon::start();
    let [mut data, meta] = daemon.meet();
    let features = bytes(&Packet::ConnectionFeatures(Features {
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
    daemon.meet();
}
