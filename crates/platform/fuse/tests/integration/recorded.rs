//! Decodes requests recorded from a real kernel (Linux 6.18, FUSE 7.45), and corrupted ones.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use block::Buffer;
use fuse::abi::InitFlags;
use fuse::{Extensions, InitOptions, Malformed, Message, Operation, Received, Request, Session, Transport};
use parking_lot::Mutex;
use proptest::prelude::*;

/// Pairs of lines: a request in hexadecimal, and its expected decoding.
const RECORDED: &str = include_str!("../recorded/linux-6.18.txt");

fn recorded() -> impl Iterator<Item = (Vec<u8>, &'static str)> {
    let mut lines = RECORDED.lines();
    std::iter::from_fn(move || {
        let hex = lines.next()?;
        let bytes =
            (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect();
        Some((bytes, lines.next()?))
    })
}

/// A stand-in for /dev/fuse in tests, which replays recorded requests and collects the replies. It always
/// polls as readable.
struct Tape {
    readable: OwnedFd,
    requests: Mutex<VecDeque<Vec<u8>>>,
    answers: Mutex<Vec<Vec<u8>>>,
}

impl Tape {
    fn new(requests: impl IntoIterator<Item = Vec<u8>>) -> Self {
        let readable = std::fs::File::open("/dev/null").unwrap().into();
        Self { readable, requests: Mutex::new(requests.into_iter().collect()), answers: Mutex::default() }
    }
}

impl AsFd for Tape {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.readable.as_fd()
    }
}

impl Transport for Tape {
    fn receive(&self, into: &mut [IoSliceMut<'_>]) -> io::Result<usize> {
        let request = self.requests.lock().pop_front().ok_or(io::ErrorKind::WouldBlock);
        let request = request.map_err(|_| io::Error::from_raw_os_error(11))?;
        let mut rest = &request[..];
        for part in into {
            let (now, later) = rest.split_at(rest.len().min(part.len()));
            part[..now.len()].copy_from_slice(now);
            rest = later;
        }
        assert!(rest.is_empty(), "the session's buffers are too small");
        Ok(request.len())
    }

    fn send(&self, parts: &[IoSlice<'_>]) -> io::Result<()> {
        let answer: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        assert_eq!(answer[..4], (answer.len() as u32).to_ne_bytes(), "a reply's header gives its length");
        self.answers.lock().push(answer);
        Ok(())
    }
}

const INIT_OPTIONS: InitOptions = InitOptions {
    flags: InitFlags::ASYNC_DIO
        .or(InitFlags::HAS_RESEND)
        .or(InitFlags::SETXATTR_EXT)
        .or(InitFlags::SECURITY_CTX)
        .or(InitFlags::CREATE_SUPP_GROUP),
    max_write_bytes: 1 << 20,
    max_readahead_bytes: 1 << 17,
    max_background: 64,
    congestion_threshold: 48,
};

fn init() -> Vec<u8> {
    recorded().next().unwrap().0
}

fn session(requests: impl IntoIterator<Item = Vec<u8>>) -> Session<Tape> {
    Session::start(Tape::new([init()].into_iter().chain(requests)), &INIT_OPTIONS).unwrap()
}

fn next(session: &mut Session<Tape>) -> Message {
    let Received::Message(message) = session.receive().unwrap() else { panic!("no request") };
    message
}

#[test]
fn the_kernels_requests_are_understood() {
    let mut session = session(recorded().map(|(bytes, _)| bytes));
    let mut seen = 0;
    for (_, understood) in recorded() {
        let message = next(&mut session);
        let request = message.request().unwrap();
        let mut words = format!("{} {:?}", request.node, request.operation);
        if request.extensions != Extensions::default() {
            words += &format!(" {:?}", request.extensions);
        }
        assert_eq!(words, understood);
        seen += 1;
    }
    assert!(seen >= 50);
    assert!(matches!(session.receive().unwrap(), Received::Nothing));
}

#[test]
fn init_negotiates_the_common_features() {
    let session = session([]);
    let agreed = session.negotiated();
    assert_eq!((agreed.minor, agreed.max_write_bytes), (45, 1 << 20));
    assert!(agreed.flags.contains(INIT_OPTIONS.flags.or(InitFlags::MAX_PAGES)));
    assert!(!agreed.flags.contains(InitFlags::WRITEBACK_CACHE));
    let answer = &session.transport().answers.lock()[0];
    assert_eq!(answer.len(), 16 + 64);
    assert_eq!(answer[16..24], [7_u32.to_ne_bytes(), 45_u32.to_ne_bytes()].concat());
    // max_background, congestion_threshold, max_write, time_gran, max_pages
    assert_eq!(answer[32..36], [64_u16.to_ne_bytes(), 48_u16.to_ne_bytes()].concat());
    assert_eq!(answer[36..40], (1_u32 << 20).to_ne_bytes());
    assert_eq!(answer[44..46], 256_u16.to_ne_bytes());
    // flags2: SECURITY_CTX, CREATE_SUPP_GROUP, HAS_RESEND
    assert_eq!(answer[48..52], (1_u32 | 1 << (34 - 32) | 1 << (39 - 32)).to_ne_bytes());
}

#[test]
fn an_old_kernel_is_refused() {
    let mut old = init();
    old[44..48].copy_from_slice(&30_u32.to_ne_bytes());
    let refused = Session::start(Tape::new([old]), &INIT_OPTIONS).map(|_| ()).unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::Unsupported);
}

#[test]
fn answers_and_notifications_have_the_abis_bytes() {
    let session = session([]);
    session.transport().answers.lock().clear();
    let unique = fuse::Unique(0x1122_3344_5566_7788);
    session.reply(unique, b"data").unwrap();
    session.reply_error(unique, rustix::io::Errno::NOSYS).unwrap();
    session.notifier().resend().unwrap();
    session.notifier().invalidate_entry(1, "disk".as_ref()).unwrap();
    session.notifier().delete_entry(1, 2, "disk".as_ref()).unwrap();
    session.notifier().prune(&[7, 8]).unwrap();
    let head = |len: u32, error: i32, unique: u64| {
        [&len.to_ne_bytes()[..], &error.to_ne_bytes(), &unique.to_ne_bytes()].concat()
    };
    let entry = [&1_u64.to_ne_bytes()[..], &4_u32.to_ne_bytes(), &[0; 4], b"disk\0"].concat();
    let deleted = [&[1_u64, 2].map(u64::to_ne_bytes).concat()[..], &4_u32.to_ne_bytes(), &[0; 4], b"disk\0"];
    let pruned = [&2_u32.to_ne_bytes()[..], &[0; 12], &[7_u64, 8].map(u64::to_ne_bytes).concat()];
    let expected = [
        [head(20, 0, unique.0), b"data".to_vec()].concat(),
        head(16, -38, unique.0),
        head(16, 7, 0),
        [head(16 + 21, 3, 0), entry].concat(),
        [head(16 + 29, 6, 0), deleted.concat()].concat(),
        [head(16 + 32, 9, 0), pruned.concat()].concat(),
    ];
    assert_eq!(*session.transport().answers.lock(), expected);
}

/// Without the negotiated extensions, SETXATTR is shorter and nothing follows the name in a create request.
#[test]
fn layouts_follow_what_was_agreed() {
    let of = |opcode: u8| recorded().filter(move |(bytes, _)| bytes[4] == opcode).map(|(bytes, _)| bytes);
    let long = of(21).next().unwrap();
    let mut short = [&long[..48], &long[56..]].concat();
    short[0] -= 8;
    let short = Buffer::copy_of(&short);
    let Operation::Setxattr { name, value, flags, .. } =
        Request::parse(&short, InitFlags::default()).unwrap().operation
    else {
        panic!("SETXATTR is something else")
    };
    assert_eq!((name.to_str().unwrap(), value, flags), ("user.name", &b"value"[..], 0));

    let create = Buffer::copy_of(&of(35).last().unwrap());
    let groups = |flags| Request::parse(&create, flags).unwrap().extensions.groups;
    assert_eq!(groups(InitFlags::CREATE_SUPP_GROUP), [42]);
    assert_eq!(groups(InitFlags::SECURITY_CTX), []);
}

/// Decodes the security labels of a FUSE request. The labels are synthesized, because the requests were
/// recorded on a kernel without a security module.
#[test]
fn security_labels() {
    let label = |name: &str, value: &str| {
        let mut bytes = [&(value.len() as u32).to_ne_bytes()[..], &[0; 4]].concat();
        bytes.extend([name.as_bytes(), b"\0", value.as_bytes()].concat());
        bytes.resize(bytes.len().next_multiple_of(8), 0);
        bytes
    };
    let labels =
        [label("security.selinux", "system_u:object_r:etc_t:s0"), label("security.smack", "_")].concat();
    let mut bytes = recorded().find(|(bytes, _)| bytes[4] == 9).unwrap().0;
    bytes.extend([&(labels.len() as u32 + 8).to_ne_bytes()[..], &2_u32.to_ne_bytes(), &labels].concat());
    bytes[36..38].copy_from_slice(&(labels.len() as u16 / 8 + 1).to_ne_bytes());
    let length = bytes.len() as u32;
    bytes[..4].copy_from_slice(&length.to_ne_bytes());
    let bytes = Buffer::copy_of(&bytes);
    let request = Request::parse(&bytes, InitFlags::SECURITY_CTX).unwrap();
    assert!(matches!(request.operation, Operation::Mkdir(_, name) if name == "dir2"));
    let seen: Vec<_> = request.extensions.labels.iter().map(|label| (label.name, label.value)).collect();
    let expected = [("security.selinux", "system_u:object_r:etc_t:s0"), ("security.smack", "_")];
    assert_eq!(seen, expected.map(|(name, value)| (OsStr::new(name), value.as_bytes())));
}

/// A WRITE of any size arrives complete and page-aligned, whichever buffers it passes through.
#[test]
fn a_writes_payload_is_aligned() {
    let write = |size: usize| {
        let mut bytes = recorded().find(|(bytes, _)| bytes[4] == 16).unwrap().0;
        bytes.truncate(80);
        bytes[56..60].copy_from_slice(&(size as u32).to_ne_bytes());
        bytes[..4].copy_from_slice(&(80 + size as u32).to_ne_bytes());
        bytes.extend((0..size).map(|at| (at % 251) as u8));
        bytes
    };
    let sizes = [0, 1, 512, 4096, 32 << 10, (32 << 10) + 1, 1 << 20];
    let mut session = session(sizes.map(write));
    for size in sizes {
        let message = next(&mut session);
        assert!(
            matches!(message.request().unwrap().operation, Operation::Write(write, bytes) if write.size as usize == size && bytes.len() == size)
        );
        let payload = message.into_payload();
        assert_eq!((payload.len(), payload.as_ptr() as usize % 4096), (size, 0));
        assert!(payload.iter().enumerate().all(|(at, &b)| b == (at % 251) as u8));
    }
}

proptest! {
    /// A request that is truncated or corrupted anywhere is decoded or refused, without a panic.
    #[test]
    fn corrupted_requests_do_not_panic(which in 0_usize..64, cut in 0_usize..600, at in 0_usize..600, bits in 1_u8..) {
        let all: Vec<_> = recorded().map(|(bytes, _)| bytes).collect();
        let mut bytes = all[which % all.len()].clone();
        let end = cut % (bytes.len() + 1);
        let mut cut_off = session([bytes[..end].to_vec()]);
        if end < bytes.len() {
            prop_assert!(next(&mut cut_off).request().is_err());
        }
        let at = at % bytes.len();
        bytes[at] ^= bits;
        let _ = next(&mut session([bytes])).request();
    }
}

#[test]
fn errors_say_what_is_wrong() {
    let bytes = recorded().find(|(bytes, _)| bytes[4] == 1).unwrap().0;
    let mut lookup = session([bytes[..bytes.len() - 1].to_vec(), vec![0; 10]]);
    let have = bytes.len() - 1;
    let wrong = Malformed::Length { opcode: 1, len: bytes.len() as u32, have };
    assert_eq!(next(&mut lookup).request().unwrap_err(), wrong);
    let short = Malformed::Short { opcode: 0, have: 10, need: 40 };
    assert_eq!(next(&mut lookup).request().unwrap_err(), short);
}
