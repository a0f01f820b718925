//! Test fixture: a resource that waits for its peer on loopback, and a minimal scripted peer.

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drbd_api::admin::{ConnectParams, DiskOptions, NetOptions};
use drbd_api::status::ResourceStatus;
use drbd_engine::event::AdminCommand;
use drbd_format::activity_log::Transaction;
use drbd_format::meta::{DiskSizes, Layout, MetaFlags, Placement, SuperBlock};
use drbd_format::names::{ConnectionState, DiskState, Role};
use drbd_format::wire::{
    Agreed, Command as Name, Features, Header, PROTOCOL_MAX, PROTOCOL_MIN, Packet, Sizes, StateWord,
    body_bytes,
};
use drbd_node::attach;
use drbd_node::resource_thread::{OpenDisk, ResourceThread, ThreadCommand, ThreadHandle};

/// A timeout far longer than any step of these tests needs.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Size of the test disk, including its meta-data.
const DISK_BYTES: u64 = 16 << 20;

/// The DRBD current UUID (data generation) in the test disk's meta-data.
const CURRENT: u64 = 0x1234_5678_0000;

/// A test fixture: a running DRBD resource that listens on loopback, so that a test can connect as its peer.
/// The resource's own connection attempts fail, because nothing listens at its peer's address.
pub struct Daemon {
    handle: ThreadHandle,
    address: SocketAddr,
    disk: Option<File>,
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.handle.stop();
    }
}

fn free_address() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}

impl Daemon {
    /// Starts the DRBD resource under test, without a disk.
    pub fn start() -> Self {
        Self::start_with(None)
    }

    /// Starts the DRBD resource under test, with an UpToDate disk that is full of zeroes.
    pub fn with_disk() -> Self {
        Self::start_with(Some(current_disk()))
    }

    fn start_with(disk: Option<File>) -> Self {
        let handle =
            ResourceThread::spawn("r0", Arc::default(), Arc::default()).expect("a thread and an io_uring");
        assert_eq!(
            handle.request(|reply| ThreadCommand::AddVolume { volume: 0, minor: 0, reply }),
            Some(true)
        );
        if let Some(disk) = &disk {
            attach(&handle, disk.try_clone().unwrap());
        }
        let local = free_address();
        let peer = free_address();
        let options = NetOptions {
            ping_int_s: 120,
            ping_timeout_ds: 3,
            timeout_ds: 10,
            ko_count: 3,
            connect_int_s: 60,
            ..NetOptions::default()
        };
        let command =
            AdminCommand::Connect { local, peer, options, connect_params: ConnectParams::default() };
        let answer = handle.request(|reply| ThreadCommand::Admin { command, disk: None, reply });
        assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
        Self { handle, address: local, disk }
    }

    /// Opens a TCP connection to the replication port of the DRBD resource under test, retrying until it
    /// listens.
    pub fn connect(&self) -> TcpStream {
        let begun = Instant::now();
        loop {
            match TcpStream::connect(self.address) {
                Ok(stream) => {
                    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
                    return stream;
                }
                Err(error) => assert!(begun.elapsed() < TIMEOUT, "the daemon does not listen: {error}"),
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Opens the data and meta sockets, sends the initial packets, and reads the daemon's feature packet.
    pub fn open_sockets(&self) -> [TcpStream; 2] {
        let begun = Instant::now();
        while begun.elapsed() < TIMEOUT {
            let mut data = self.connect();
            let mut meta = self.connect();
            let mut offer = [0; 80];
            let met = data
                .write_all(&encode_initial(&Packet::InitialData))
                .and_then(|()| meta.write_all(&encode_initial(&Packet::InitialMeta)))
                .and_then(|()| data.read_exact(&mut offer));
            if met.is_ok() {
                let (header, length) = Header::decode(&offer).unwrap().unwrap();
                assert_eq!((header.command, length), (Name::ConnectionFeatures, 8));
                return [data, meta];
            }
        }
        panic!("the daemon no longer accepts a well-behaved peer");
    }

    /// Connects to the DRBD resource under test and completes the handshake, posing as a peer that has the
    /// same data.
    pub fn handshake(&self) -> Peer {
        let [data, meta] = self.open_sockets();
        let features = Features { protocol_min: PROTOCOL_MIN, feature_flags: 15, protocol_max: PROTOCOL_MAX };
        let mut peer = Peer { data, meta, agreed: Agreed { protocol: PROTOCOL_MAX, features: 15 } };
        peer.data.write_all(&encode_initial(&Packet::ConnectionFeatures(features))).unwrap();
        loop {
            let answer = match peer.receive() {
                Packet::Sizes(ours) => Packet::Sizes(Sizes { u_size: 0, ..ours }),
                Packet::State(_) => break,
                other => other,
            };
            peer.send(&answer, 0);
        }
        let role = Role::Secondary;
        let disk = DiskState::UpToDate;
        let conn = ConnectionState::WFReportParams;
        let word = StateWord::new(role, Role::Unknown, conn, disk, DiskState::DUnknown);
        peer.send(&Packet::State(word), 0);
        let begun = Instant::now();
        while self.status().connection != ConnectionState::Connected {
            assert!(begun.elapsed() < TIMEOUT, "{:?}", self.status());
            std::thread::sleep(Duration::from_millis(10));
        }
        peer
    }

    /// The resource's status, as drbdsetup would receive it.
    pub fn status(&self) -> ResourceStatus {
        self.handle.request(ThreadCommand::Status).expect("the resource's thread is running")
    }

    /// Whether the first 8 MiB of the test resource's backing disk still contain only zeroes, which shows
    /// that no write has reached them.
    pub fn is_untouched(&self) -> bool {
        let mut data = vec![0; 8 << 20];
        self.disk.as_ref().expect("a disk").read_exact_at(&mut data, 0).unwrap();
        data.iter().all(|&byte| byte == 0)
    }
}

/// The test's end of a DRBD connection: the data and meta sockets through which it poses as the peer of the
/// resource under test.
pub struct Peer {
    pub data: TcpStream,
    pub meta: TcpStream,
    agreed: Agreed,
}

impl Peer {
    /// Receives the next packet on the data socket. It must not have a payload.
    fn receive(&mut self) -> Packet {
        // Packets sent before the feature negotiation have the short header.
        let mut head = vec![0; 8];
        self.data.read_exact(&mut head).unwrap();
        let header = match Header::decode(&head).unwrap() {
            Some((header, _)) => header,
            None => {
                head.resize(16, 0);
                self.data.read_exact(&mut head[8..]).unwrap();
                Header::decode(&head).unwrap().unwrap().0
            }
        };
        let mut body = vec![0; body_bytes(header.command, header.length, &self.agreed).unwrap()];
        self.data.read_exact(&mut body).unwrap();
        Packet::decode(header.command, &body, &self.agreed).unwrap()
    }

    /// Encodes a packet followed by `data_bytes` non-zero payload bytes.
    pub fn packet(&self, packet: &Packet, data_bytes: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        packet.encode(0, data_bytes, &self.agreed, &mut bytes);
        bytes.resize(bytes.len() + data_bytes, 0xee);
        bytes
    }

    /// Sends a packet on the data socket. Errors are ignored, because the daemon may have closed it.
    pub fn send(&mut self, packet: &Packet, data_bytes: usize) {
        let _ = self.data.write_all(&self.packet(packet, data_bytes));
    }

    /// Sends a packet on the meta socket, ignoring errors.
    pub fn send_on_meta(&mut self, packet: &Packet) {
        let _ = self.meta.write_all(&self.packet(packet, 0));
    }

    /// Sends a ping and returns whether the daemon acknowledges it rather than closing the connection.
    pub fn answers_ping(&mut self) -> bool {
        self.send_on_meta(&Packet::Ping);
        let mut head = [0; 16];
        loop {
            match self.meta.read_exact(&mut head) {
                Err(_) => return false,
                Ok(()) => {
                    let (header, _) = Header::decode(&head).unwrap().unwrap();
                    if header.command == Name::PingAck {
                        return true;
                    }
                    let mut body = vec![0; header.length as usize];
                    if self.meta.read_exact(&mut body).is_err() {
                        return false;
                    }
                }
            }
        }
    }
}

fn layout() -> Layout {
    Layout::internal(DISK_BYTES).unwrap()
}

fn current_disk() -> File {
    let file = tempfile::tempfile().unwrap();
    file.set_len(DISK_BYTES).unwrap();
    let layout = layout();
    let mut block = SuperBlock::fresh(&layout, 1);
    block.la_size_sectors = layout.usable_sectors;
    block.uuids = [CURRENT, 0, 0, 0];
    block.flags = block.flags.with(MetaFlags::CONSISTENT).with(MetaFlags::WAS_UP_TO_DATE);
    file.write_all_at(&block.encode(), layout.md_offset_bytes).unwrap();
    let log = Transaction::initialized().encode().repeat(layout.al_bytes as usize / 4096);
    file.write_all_at(&log, layout.al_offset_bytes).unwrap();
    file
}

fn attach(handle: &ThreadHandle, file: File) {
    let mut read = |offset: u64, bytes: &mut [u8]| file.read_exact_at(bytes, offset);
    let place = Placement::Internal;
    let sizes = DiskSizes::of_one(DISK_BYTES);
    let (block, layout) = attach::read_superblock(&mut read, place, DISK_BYTES, DISK_BYTES).unwrap();
    let found = attach::read_disk_state(&mut read, block, place, sizes, &layout, 512, 4096).unwrap();
    let command = AdminCommand::Attach { volume: 0, disk: Box::new(found), options: DiskOptions::default() };
    let disk = Some(OpenDisk { data: file.into(), meta: None, layout });
    let answer = handle.request(|reply| ThreadCommand::Admin { command, disk, reply });
    assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
}

/// Encodes a packet as it is sent before the feature negotiation.
pub fn encode_initial(packet: &Packet) -> Vec<u8> {
    let mut bytes = Vec::new();
    packet.encode(0, 0, &Agreed::NOTHING, &mut bytes);
    bytes
}

/// Whether the DRBD resource under test closes `stream`. Any data that it sends first is discarded.
pub fn is_closed(mut stream: TcpStream) -> bool {
    let mut space = [0; 4096];
    loop {
        match stream.read(&mut space) {
            Ok(0) => return true,
            Ok(_) => {}
            Err(error) => return error.kind() == ErrorKind::ConnectionReset,
        }
    }
}

/// The resident memory of this process, which includes the daemon under test.
pub fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}
