//! Fuzzes the real DRBD engine and driver with a misbehaving peer. An input is a script: the node's initial
//! state, a number of well-behaved rounds, then steps of the peer, disks, clock, frontend and administrator.
//!
//! For any script, the node must not panic, spin on its timer, use unbounded memory, or acknowledge a write
//! that did not happen.

mod honest;
mod invariants;
mod node;
mod script;

use drbd_api::admin::{ConnectParams, NetOptions, ReplicationProtocol, ResizeParams};
use drbd_engine::event::{AdminCommand, Event, IoRequest};
use drbd_format::wire::{BlockAck, BlockRequest, Command, Data, DataFlags, Packet, StateWord};
use units::SectorRange;

use honest::Peer;
use node::{Node, Outgoing};
use script::Script;

/// Maximum number of rounds in which the simulated DRBD peer answers all packets correctly, before the fuzz
/// input starts to direct it.
const HONEST_ROUNDS_MAX: usize = 40;

/// Maximum number of times that one action of the fuzz input makes the simulated DRBD peer repeat a packet.
const REPEATED_MAX: usize = 64;

/// Fuzz target: lets the input direct a misbehaving peer of a DRBD node, then disconnects and checks that the
/// node releases its buffers.
pub fn run(input: &[u8]) {
    play(input).shut_down();
}

fn play(input: &[u8]) -> Node {
    let mut script = Script::new(input);
    let mut node = Node::new(&mut script);
    let mut peer = Peer::new(&mut script);
    let options = options(&mut script);
    let promotes = script.byte();
    node.order(AdminCommand::Connect {
        local: ([127, 0, 0, 1], 1).into(),
        peer: ([127, 0, 0, 1], 2).into(),
        options,
        connect_params: ConnectParams {
            discard_my_data: promotes & 0x40 != 0,
            tentative: promotes & 0x80 != 0,
        },
    });
    node.connect();
    for _ in 0..usize::from(script.byte()).min(HONEST_ROUNDS_MAX) {
        node.end_disk_operations();
        node.answer_all(&mut peer);
    }
    if promotes & 1 != 0 {
        node.order(AdminCommand::Primary { volume: 0, force: promotes & 2 != 0 });
    }
    while !script.is_over() {
        step(&mut node, &mut peer, &mut script);
        node.check_timer();
    }
    node
}

fn options(script: &mut Script<'_>) -> NetOptions {
    let choice = script.byte();
    let digest = |bit: u8| if choice & bit == 0 { String::new() } else { "crc32c".to_owned() };
    NetOptions {
        protocol: [ReplicationProtocol::C, ReplicationProtocol::B, ReplicationProtocol::A]
            [usize::from(choice % 4).min(2)],
        allow_two_primaries: choice & 4 != 0,
        verify_alg: "crc32c".to_owned(),
        csums_alg: digest(8),
        data_integrity_alg: digest(16),
        max_buffers: if choice & 32 == 0 { 2048 } else { 32 },
        on_congestion: u32::from(choice >> 6).min(2),
        congestion_fill_sectors: 64,
        ..NetOptions::default()
    }
}

fn step(node: &mut Node, peer: &mut Peer, script: &mut Script<'_>) {
    match script.byte() % 20 {
        0 | 1 => {
            node.end_disk_operations();
            node.answer_all(peer);
        }
        2 | 3 => node.answer_one(peer, None, script),
        4 | 5 => {
            let lie = Some((usize::from(script.byte()), script.byte()));
            node.answer_one(peer, lie, script);
        }
        6..=9 => {
            let (on_meta, outgoing) = invented(node, script);
            node.deliver(on_meta, outgoing);
        }
        10 => {
            let times = usize::from(script.byte()) % REPEATED_MAX;
            let (on_meta, outgoing) = invented(node, script);
            for _ in 0..times {
                node.deliver(on_meta, outgoing.clone());
            }
        }
        11 => {
            let on_meta = script.byte() & 1 != 0;
            let bytes = script.bytes();
            node.deliver_bytes(on_meta, bytes);
        }
        12 | 13 => {
            let which = script.byte();
            let fails = script.byte() > 200;
            node.end_disk_operation(usize::from(which), !fails);
        }
        14 => node.let_time_pass(script.byte()),
        15 | 16 => {
            let op = front_op(script);
            node.submit(op);
        }
        17 => node.order(order(script)),
        18 => {
            node.hang_up(script.byte());
            peer.reset_connection();
            node.connect();
        }
        _ => match script.byte() % 5 {
            0 => node.end_handler(script.byte()),
            1 => node.stall(script.byte()),
            2 => node.handle(Event::DialFailed),
            3 => node.handle(Event::ResyncWaits { volume: 0, waits: script.byte() & 1 == 0 }),
            _ => node.handle(Event::PeerFenced),
        },
    }
}

fn front_op(script: &mut Script<'_>) -> IoRequest {
    let range = SectorRange::new(script.sector(), u64::from(script.bytes_count() / 512).clamp(1, 2048));
    match script.byte() % 8 {
        0 | 1 => IoRequest::Read(range),
        2 => IoRequest::Flush,
        3 => IoRequest::Discard(range),
        4 => IoRequest::WriteZeroes { range, may_unmap: script.byte() & 1 == 0 },
        5 => IoRequest::Write { range, fua: true },
        _ => IoRequest::Write { range, fua: false },
    }
}

fn order(script: &mut Script<'_>) -> AdminCommand {
    let volume = 0;
    match script.byte() % 16 {
        0 => AdminCommand::Primary { volume, force: true },
        1 => AdminCommand::Secondary { volume },
        2 => AdminCommand::Verify { volume, start_sector: Some(script.sector()), stop_sector: None },
        3 => AdminCommand::Verify { volume, start_sector: None, stop_sector: Some(script.sector()) },
        4 => AdminCommand::Invalidate { volume },
        5 => AdminCommand::InvalidateRemote { volume },
        6 => AdminCommand::PauseSync { volume, paused: true },
        7 => AdminCommand::PauseSync { volume, paused: false },
        8 => AdminCommand::Detach { volume },
        9 => AdminCommand::ForceDetach { volume },
        10 => AdminCommand::SuspendIo,
        11 => AdminCommand::ResumeIo { volume },
        12 if script.byte() & 1 == 0 => AdminCommand::FailSuspendedIo,
        12 => AdminCommand::Outdate { volume },
        13 => AdminCommand::NewCurrentUuid { volume, clear_bitmap: script.byte() & 1 == 0 },
        14 => AdminCommand::Resize {
            volume,
            resize_params: ResizeParams { size_sectors: script.sector(), ..ResizeParams::default() },
        },
        _ => AdminCommand::Disconnect { force: script.byte() & 1 == 0 },
    }
}

/// Builds an unsolicited DRBD packet with plausible fields that the fuzz input chooses. The returned flag is
/// true if the packet goes to the meta socket.
fn invented(node: &Node, script: &mut Script<'_>) -> (bool, Outgoing) {
    let sector = script.sector();
    let blksize = script.bytes_count();
    let block_id = node.known_id(script.byte());
    let number = u32::from(script.byte());
    let ack = BlockAck { sector, block_id, blksize, seq_num: number };
    let request = BlockRequest { sector, block_id, blksize };
    let flags = DataFlags([256, 0, 128, 256 | 16, 256 | 32, 256 | 64, 256 | 1024, 4][number as usize % 8]);
    let data = Data { sector, block_id, seq_num: number, flags };
    let low = script.byte();
    let high = script.byte();
    let word = StateWord(u32::from(low) | u32::from(high) << 8);
    let mask = StateWord([0x1f0, 0x1e00, 3, 0x1f_ffff][number as usize % 4]);
    let of_meta = [
        Packet::WriteAck(ack),
        Packet::RecvAck(ack),
        Packet::RsWriteAck(ack),
        Packet::Superseded(ack),
        Packet::NegAck(ack),
        Packet::NegDreply(ack),
        Packet::NegRsDreply(ack),
        Packet::OvResult(ack),
        Packet::RsIsInSync(ack),
        Packet::RsCancel(ack),
        Packet::RetryWrite(ack),
        Packet::BarrierAck { barrier: number, set_size: blksize >> 9 },
        Packet::StateChgReply(i32::from(number as i8)),
        Packet::ConnStChgReply(i32::from(number as i8)),
        Packet::PingAck,
        Packet::Ping,
    ];
    let of_data = [
        Packet::Data(data),
        Packet::DataReply(data),
        Packet::RsDataReply(data),
        Packet::Barrier { barrier: number },
        Packet::DataRequest(request),
        Packet::RsDataRequest(request),
        Packet::RsThinReq(request),
        Packet::CsumRsRequest(request),
        Packet::OvRequest(request),
        Packet::OvReply(request),
        Packet::OutOfSync { sector, blksize },
        Packet::RsDeallocated { sector, blksize },
        Packet::Trim { data, size: blksize },
        Packet::Zeroes { data, size: blksize },
        Packet::State(word),
        Packet::SyncUuid(block_id),
        Packet::StateChgReq { mask, val: word },
        Packet::ConnStChgReq { mask, val: word },
        Packet::Bitmap(vec![number as u8; (blksize as usize & 0xff8).min(4080)]),
        Packet::CompressedBitmap { encoding: number as u8, code: sector.to_le_bytes().to_vec() },
        Packet::UnplugRemote,
    ];
    let choice = usize::from(script.byte());
    let is_answer = choice % 3 == 0;
    let from = if is_answer { &of_meta[..] } else { &of_data[..] };
    let packet = from[choice / 3 % from.len()].clone();
    let payload_bytes = match packet.command() {
        Command::Data | Command::DataReply | Command::RsDataReply => blksize as usize,
        Command::OvReply | Command::CsumRsRequest => 4,
        _ => 0,
    };
    // Occasionally use the wrong socket or a nonexistent volume.
    let volume = if low > 240 { 9 } else { 0 };
    (is_answer != (high > 240), Outgoing { volume, packet, payload_bytes })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::corpus;

    #[test]
    fn scripts_of_the_corpus_meet_what_a_connection_goes_through() {
        let corpus = corpus::load("drbd-peer").expect("a corpus");
        let states: BTreeSet<String> = corpus
            .iter()
            .map(|(_, input)| {
                let device = &super::play(input).status().devices[0];
                format!("{} {}", device.connection, device.disk)
            })
            .collect();
        for state in
            ["Connected UpToDate", "SyncSource UpToDate", "SyncTarget Inconsistent", "VerifyS UpToDate"]
        {
            assert!(states.contains(state), "no script meets {state}: {states:?}");
        }
    }
}
