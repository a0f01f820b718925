//! Performs the driver's operations on the real clock, disks, sockets and frontends.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant as Clock};

use drbd_engine::Instant;
use drbd_engine::event::{CommandId, IoFault, IoRequestId, Level, RequestError, SocketId, SocketOptions};
use drbd_engine::handlers::{Handler, HandlerCall, Subject};
use drbd_engine::resync_after::ResyncActivity;
use drbd_format::meta::{DiskSizes, LastKnown};
use front::Fault;

use super::commands::{Outcome, apply_size};
use super::{ConnectAttempt, RequestOrigin, SystemPorts, key};
use crate::driver::{Area, BitmapPackets, Chunk, DiskOp, DiskToken, Ports};
use crate::reactor::{Disk, Interest};
use crate::{last_known, peer_socket};

impl Ports for SystemPorts {
    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn submit_disk_op(&mut self, volume: u16, area: Area, token: DiskToken, op: DiskOp) {
        let Some(files) = self.disks.get(&volume) else {
            return self.immediate_completions.push_back((token, Err(IoFault)));
        };
        let file = match (area, &files.meta) {
            // With internal meta-data, the flush of the data device covers both.
            (Area::Meta, None) if matches!(op, DiskOp::Flush) => {
                return self.immediate_completions.push_back((token, Ok(())));
            }
            (Area::Meta, Some(meta)) => meta,
            _ => &files.data,
        };
        let op = if area == Area::Data { files.last_sector.pad(op) } else { op };
        self.reactor.submit(token, Rc::clone(file), op);
    }

    fn disk_sizes(&mut self, volume: u16) -> Option<DiskSizes> {
        let files = self.disks.get(&volume)?;
        let bytes = |file: &Disk| rustix::fs::seek(file, rustix::fs::SeekFrom::End(0)).ok();
        let data_bytes = bytes(&files.data)?;
        let meta_bytes = files.meta.as_ref().map_or(Some(data_bytes), |meta| bytes(meta))?;
        Some(DiskSizes { data_bytes, meta_bytes })
    }

    fn drop_disk(&mut self, volume: u16) {
        // Operations in flight keep the device open.
        self.disks.remove(&volume);
    }

    fn disk_left_behind(&mut self, volume: u16) {
        self.left_behind.set(volume, true);
    }

    fn listen(&mut self, local: SocketAddr, peer: SocketAddr, sockets: SocketOptions) {
        self.listening = Some((local, peer, sockets));
    }

    fn stop_listening(&mut self) {
        self.listening = None;
        self.listener = None;
    }

    fn connect(&mut self, local: SocketAddr, peer: SocketAddr, sockets: SocketOptions) {
        match peer_socket::connect(local, peer, sockets) {
            Ok(socket) => {
                self.connect_failed = self.reactor.watch(key::CONNECT, &socket, Interest::WRITE).is_err();
                let timeout = Duration::from_secs(u64::from(sockets.connect_timeout_s));
                self.connecting = Some(ConnectAttempt { socket, since: Clock::now(), timeout });
            }
            Err(error) => {
                tracing::debug!(%local, %peer, %error, "cannot connect to the peer");
                self.connect_failed = true;
            }
        }
    }

    fn send(&mut self, socket: SocketId, head: Vec<u8>, data: Option<Chunk>) {
        if let Some(socket) = self.sockets.get_mut(&socket.0) {
            socket.push(head, data);
        }
    }

    fn send_bitmap(&mut self, socket: SocketId, packets: BitmapPackets) {
        if let Some(socket) = self.sockets.get_mut(&socket.0) {
            socket.push_bitmap(packets);
        }
    }

    fn close(&mut self, socket: SocketId, drain: bool) {
        if let Some(peer) = self.sockets.get_mut(&socket.0).filter(|s| drain && !s.is_empty()) {
            peer.draining = true;
        } else {
            self.sockets.remove(&socket.0);
        }
    }

    fn complete(&mut self, _volume: u16, request: IoRequestId, outcome: Result<Option<Chunk>, RequestError>) {
        let Some(RequestOrigin { frontend, id, buffer_bytes }) = self.requests.remove(&request) else {
            return;
        };
        let Some(served) = self.frontends.get_mut(&frontend) else { return };
        let outcome = match outcome {
            Ok(chunk) => Ok(chunk.map(Chunk::into_buffer)),
            Err(RequestError::Io) => Err(Fault::Io),
            Err(RequestError::NotPrimary) => Err(Fault::ReadOnly),
        };
        served.complete(id, buffer_bytes, outcome);
    }

    fn resized(&mut self, volume: u16, sectors: u64) {
        if let Some(files) = self.disks.get_mut(&volume) {
            files.last_sector.resize(sectors * units::SECTOR_BYTES);
        }
        if sectors == 0 {
            return;
        }
        for served in self.frontends.values_mut().filter(|served| served.volume() == volume) {
            served.resize(sectors * units::SECTOR_BYTES);
        }
        let Some(resizer) = self.resizers.get(&volume).cloned() else { return };
        let spawned = std::thread::Builder::new().name("size".to_owned()).spawn(move || apply_size(&resizer));
        if let Err(error) = spawned {
            tracing::error!(%error, "cannot resize the block device; it keeps its old size until the next promotion");
        }
    }

    fn metadata_moved(&mut self, volume: u16, minor: u32, position: LastKnown) {
        if let Some(files) = self.disks.get(&volume) {
            last_known::record(minor, &*files.data, position);
        }
    }

    fn complete_command(&mut self, ticket: CommandId, outcome: Outcome) {
        if let Some(volume) = self.attaching.remove(&ticket) {
            if outcome.is_err() {
                self.disks.remove(&volume);
            } else if self.disks.contains_key(&volume) {
                // The attach has recorded in the superblock whether the disk is Outdated.
                self.left_behind.set(volume, false);
            }
        }
        if let Some(reply) = self.pending_commands.remove(&ticket) {
            // The requesting thread may have stopped waiting.
            let _ = reply.send(outcome);
        }
    }

    fn resync_state_changed(&mut self, minor: u32, activity: ResyncActivity) {
        self.resync_groups.update_state(minor, activity);
    }

    fn run_handler(&mut self, call: HandlerCall) {
        if let (Handler::SplitBrain, Subject::Minor(minor)) = (call.handler, &call.subject) {
            self.reporter.split_brains.insert(*minor);
        }
        self.handlers.run(call, &self.handle);
    }

    fn log(&mut self, level: Level, text: String) {
        match level {
            Level::Info => tracing::info!("{text}"),
            Level::Warning => tracing::warn!("{text}"),
            Level::Error => tracing::error!("{text}"),
        }
    }
}
