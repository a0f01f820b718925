//! Robustness against a peer that sends valid packets at the wrong time, corrupted packets and random bodies.
//! The engine may drop the connection, but must not panic or produce an unbounded number of actions.

use std::collections::BTreeSet;

use drbd_engine::event::{
    Action, AdminCommand, Event, IoRequest, IoRequestId, PacketData, Payload, SocketId,
};
use drbd_format::wire::{BlockRequest, Command, Data, DataFlags, Header, Packet};
use units::SectorRange;

use crate::two_nodes::pair::Pair;

impl Pair {
    /// Generates a replayed, corrupted or random packet, with a payload if its type has one.
    fn invalid_packet(&mut self) -> Option<(Packet, Option<PacketData>)> {
        let known = if self.sent.is_empty() || self.rng.below(8) == 0 {
            None
        } else {
            let at = self.rng.below(self.sent.len());
            Some(self.sent[at].1.clone())
        };
        let packet = match known {
            Some(packet) if self.rng.below(4) == 0 => packet,
            Some(packet) => {
                let mut bytes = Vec::new();
                packet.encode(0, 0, &self.agreed, &mut bytes);
                let (_, head) = Header::decode(&bytes).ok()??;
                let mut body = bytes.split_off(head.min(bytes.len()));
                for _ in 0..=self.rng.below(3) {
                    let at = self.rng.below(body.len().max(1));
                    if let Some(byte) = body.get_mut(at) {
                        *byte = [0, 1, 2, 4, 8, 255, self.rng.next() as u8][self.rng.below(7)];
                    }
                }
                Packet::decode(packet.command(), &body, &self.agreed).ok()?
            }
            None => {
                let len = self.rng.below(80);
                let body: Vec<u8> =
                    (0..len).map(|_| [0, 0, 0, 0, 0, 1, 2, 8, 255][self.rng.below(9)]).collect();
                Packet::decode(Command(self.rng.below(0x40) as u16), &body, &self.agreed).ok()?
            }
        };
        let carries =
            packet.is_protected() || matches!(packet, Packet::OvReply(_) | Packet::CsumRsRequest(_));
        let number = Payload(Payload::FROM_DRIVER | self.number());
        let len = [0, 512, 4096, 4097, 512 << 10, 2 << 20][self.rng.below(6)];
        Some((packet, carries.then_some(PacketData { payload: number, len })))
    }
}

/// Runs two simulated DRBD nodes normally for a seed-dependent time, then injects invalid packets. Returns
/// the number of injected packets, the number of dropped connections, and the DRBD state at the first
/// injection.
fn run(seed: u64) -> (usize, usize, String) {
    let mut dropped = 0;
    let mut sent = 0;
    let verifies = seed % 20 == 7;
    let mut pair = if verifies { Pair::in_sync(seed) } else { Pair::new(seed) };
    if verifies {
        let command = AdminCommand::Verify { volume: 0, start_sector: None, stop_sector: None };
        let source = pair.rng.below(2);
        pair.command(source, command);
    }
    let honest = pair.rng.below(if verifies { 60 } else { 600 });
    for step in 0..honest {
        let n = pair.rng.below(2);
        pair.step(n);
        match step {
            60 => pair.command(seed as usize % 2, AdminCommand::Primary { volume: 0, force: true }),
            200 if seed.is_multiple_of(5) => pair.command(0, AdminCommand::Detach { volume: 0 }),
            200 if seed % 5 == 1 => pair.command(1, AdminCommand::Detach { volume: 0 }),
            260 if seed % 10 < 2 => pair.attach(seed as usize % 5),
            400 if seed.is_multiple_of(7) => {
                pair.command(seed as usize % 2, AdminCommand::Secondary { volume: 0 })
            }
            _ if step % 9 == 0 => pair.submit_random_io(),
            _ => {}
        }
    }
    let device = &pair.nodes[0].engine.status().devices[0];
    let initial_state = format!("{} {}", device.connection, device.disk);
    for _ in 0..60 {
        let before = pair.nodes[0].closed;
        let data = pair.nodes[0].data;
        let meta = pair.nodes[0].meta;
        let socket = if pair.rng.below(3) == 0 { meta } else { data };
        if let (Some(socket), Some((packet, payload))) = (socket, pair.invalid_packet()) {
            let volume = u16::from(pair.rng.below(40) == 0);
            sent += 1;
            pair.handle(0, Event::Received { socket, volume, packet, payload });
        }
        if pair.rng.below(3) == 0 {
            pair.submit_random_io();
        }
        for _ in 0..3 {
            let n = pair.rng.below(2);
            pair.step(n);
        }
        dropped += usize::from(pair.nodes[0].closed > before);
    }
    (sent, dropped, initial_state)
}

#[test]
fn nothing_that_a_peer_sends_panics() {
    let mut sent = 0;
    let mut dropped = 0;
    let mut failed = Vec::new();
    let mut states = BTreeSet::new();
    for seed in 0..3_000 {
        match std::panic::catch_unwind(|| run(seed)) {
            Ok(counts) => {
                sent += counts.0;
                dropped += counts.1;
                states.insert(counts.2);
            }
            Err(_) => failed.push(seed),
        }
    }
    assert_eq!(failed, Vec::<u64>::new(), "seeds that panic");
    for state in [
        "WFConnection Inconsistent",
        "Connected UpToDate",
        "SyncSource UpToDate",
        "SyncTarget Inconsistent",
        "VerifyS UpToDate",
        "VerifyT UpToDate",
    ] {
        assert!(states.contains(state), "no packet met {state}: {states:?}");
    }
    assert!(sent > 50_000 && dropped > 1_000, "{sent} packets, {dropped} dropped connections");
}

/// The payload of a misplaced packet has no handler, so the dispatcher must release it.
#[test]
fn payloads_of_misplaced_packets_are_released() {
    let data = Data { sector: 0, block_id: 7, seq_num: 1, flags: DataFlags::SEND_WRITE_ACK };
    let ask = BlockRequest { sector: 0, block_id: 7, blksize: 4096 };
    let packets = [
        Packet::Data(data),
        Packet::DataReply(data),
        Packet::RsDataReply(data),
        Packet::OvReply(ask),
        Packet::CsumRsRequest(ask),
    ];
    let mut leaked = Vec::new();
    for (place, volume) in [("another volume", 9), ("the meta socket", 0), ("a third socket", 0)] {
        for packet in packets.clone() {
            let mut pair = Pair::in_sync(3);
            let socket = match place {
                "another volume" => pair.nodes[0].data.expect("connected"),
                "the meta socket" => pair.nodes[0].meta.expect("connected"),
                _ => SocketId(999_999),
            };
            if place == "a third socket" {
                pair.handle(0, Event::Opened { socket, outgoing: false });
            }
            let payload = Payload(Payload::FROM_DRIVER | 1 << 40);
            let received = Event::Received {
                socket,
                volume,
                packet: packet.clone(),
                payload: Some(PacketData { payload, len: 4096 }),
            };
            let now = pair.now();
            let mut actions = Vec::new();
            pair.nodes[0].engine.handle(now, received, &mut actions);
            if !actions.iter().any(|action| matches!(action, Action::Release { payload: p } if *p == payload))
            {
                leaked.push(format!("{} on {place}", packet.command()));
            }
        }
    }
    assert_eq!(leaked, Vec::<String>::new());
}

/// The jobs index the devices, so a volume number must be checked where it enters the engine.
#[test]
fn an_unknown_volume_is_refused_where_it_enters() {
    let recorded = Pair::in_sync(3).sent;
    let mut kinds = BTreeSet::new();
    for (_, packet) in recorded.into_iter().filter(|(_, packet)| kinds.insert(packet.command().0)) {
        let mut pair = Pair::in_sync(3);
        for socket in [pair.nodes[0].meta, pair.nodes[0].data].into_iter().flatten() {
            pair.handle(0, Event::Received { socket, volume: 9, packet: packet.clone(), payload: None });
        }
    }
    let mut pair = Pair::in_sync(3);
    pair.handle(0, Event::ResyncWaits { volume: 9, waits: true });
    assert_eq!(pair.run_command(0, AdminCommand::Detach { volume: 9 }), 127);
}

#[test]
#[should_panic(expected = "has no data")]
fn a_write_without_data_does_not_become_zeroes() {
    let mut pair = Pair::in_sync(3);
    let op = IoRequest::Write { range: SectorRange::new(0, 8), fua: false };
    pair.handle(0, Event::Submit { volume: 0, request: IoRequestId(1), op, payload: None });
    pair.until_holds(|pair| !pair.completed.is_empty());
}
