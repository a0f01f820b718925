//! Connections to bricks. A thread for each reads what comes, and connects again when one is lost.

mod liveness;

use std::io::{self, BufReader, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, Weak};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures_channel::oneshot;
use futures_executor::ThreadPool;
use gluster_client::{self as client, Answer, Port, Task};
use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::Request;
use gluster_format::handshake::{SetVolume, SetVolumeReply};
use gluster_format::program::{DUMP, Dump, FOP, HANDSHAKE, Handshake};
use gluster_format::record::{self, MARK_BYTES};
use gluster_format::rpc::{Call, Caller, Message};
use gluster_format::volfile::Volume;
use gluster_format::xdr::{Reader, Xdr};
use gluster_rpc::caller::{broken, call};
use rustc_hash::FxHashMap;
use rustix::event::{PollFd, PollFlags, poll};

use crate::management::{brick_port, connect};
use crate::timers::Timers;
use liveness::{Liveness, Peer};

/// Between two attempts to reach a brick.
const RETRY: Duration = Duration::from_millis(500);

/// Whoever has not said anything for so long, although he was asked, is asked whether he is there (`GF_DUMP`'s PING).
const QUIET: Duration = Duration::from_secs(1);

/// Read at once: most answers come whole.
const AHEAD_BYTES: usize = 64 << 10;

/// All bricks of a volume, and whatever else it needs.
pub struct Links {
    /// By their numbers, which stay the same, also when the volume changes.
    links: RwLock<Vec<Arc<Link>>>,
    timers: Timers,
    tasks: ThreadPool,
    /// The volume's name.
    name: String,
    /// The same for all bricks and all their connections.
    identity: String,
    /// What is made of the bricks, and told when one is there again.
    above: Mutex<Weak<client::Volume>>,
    /// How often any brick was connected or lost.
    changes: AtomicU64,
    owners: AtomicU64,
}

struct Link {
    /// `protocol/client`
    volume: Volume,
    liveness: Liveness,
    was_tried: AtomicBool,
    /// The brick is on this machine.
    is_local: AtomicBool,
    /// Why there is no connection, or was none last.
    why: Mutex<String>,
    /// No connection is made any more.
    ends: AtomicBool,
    /// What is written to; none while there is no connection.
    stream: Mutex<Option<TcpStream>>,
    /// Who waits for which answer.
    waiting: Mutex<FxHashMap<u32, oneshot::Sender<Answer>>>,
    next: AtomicU32,
    /// How often it was connected or lost: odd while there is a connection.
    changes: AtomicU32,
}

impl Link {
    fn connection(&self) -> Option<u32> {
        let changes = self.changes.load(Acquire);
        (changes % 2 == 1).then_some(changes)
    }

    /// Where its brick is.
    fn place(&self) -> (Option<&str>, Option<&str>) {
        place(&self.volume)
    }

    fn end(&self) {
        self.ends.store(true, Release);
        self.liveness.close();
    }
}

fn place(brick: &Volume) -> (Option<&str>, Option<&str>) {
    (brick.get("remote-host"), brick.get("remote-subvolume"))
}

fn held<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Links {
    /// For a volume of this name, without any brick.
    ///
    /// # Errors
    /// From the system, if there can be no further threads.
    pub fn new(name: &str) -> io::Result<Arc<Self>> {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let (context, process) = (uuid::Uuid::new_v4(), std::process::id());
        let links = Arc::new(Self {
            links: RwLock::default(),
            timers: Timers::start()?,
            tasks: ThreadPool::builder().pool_size(1).name_prefix("after").create()?,
            name: name.to_owned(),
            identity: format!("CTX_ID:{context}-GRAPH_ID:0-PID:{process}-HOST:{host}-PC_NAME:"),
            above: Mutex::default(),
            changes: AtomicU64::new(0),
            owners: AtomicU64::new(1),
        });
        liveness::monitor(Arc::downgrade(&links))?;
        Ok(links)
    }

    fn link(&self, brick: usize) -> Arc<Link> {
        Arc::clone(&self.links.read().unwrap_or_else(PoisonError::into_inner)[brick])
    }

    fn all(&self) -> Vec<Arc<Link>> {
        self.links.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The numbers of these bricks. Begins to connect to those that are new, and waits until each was tried once.
    ///
    /// # Errors
    /// From the system, if there can be no further threads.
    pub fn connect(self: &Arc<Self>, bricks: &[Volume]) -> io::Result<Vec<usize>> {
        let mut numbers = Vec::with_capacity(bricks.len());
        for brick in bricks {
            let all = self.all();
            let is_known = |link: &Arc<Link>| link.place() == place(brick) && !link.ends.load(Acquire);
            let number = all.iter().position(is_known);
            numbers.push(number.unwrap_or(all.len()));
            if let Some(number) = number {
                all[number].liveness.configure(brick)?;
            } else {
                let link = Arc::new(Link {
                    volume: brick.clone(),
                    liveness: Liveness::default(),
                    was_tried: AtomicBool::new(false),
                    is_local: AtomicBool::new(false),
                    why: Mutex::default(),
                    ends: AtomicBool::new(false),
                    stream: Mutex::default(),
                    waiting: Mutex::default(),
                    next: AtomicU32::new(1),
                    changes: AtomicU32::new(0),
                });
                link.liveness.configure(brick)?;
                self.links.write().unwrap_or_else(PoisonError::into_inner).push(Arc::clone(&link));
                let links = Arc::clone(self);
                let thread = std::thread::Builder::new().name(format!("brick/{}", all.len()));
                thread.spawn(move || links.keep(&link))?;
            }
        }
        while numbers.iter().any(|number| !self.link(*number).was_tried.load(Acquire)) {
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(numbers)
    }

    /// The volume that stands on the bricks from now on.
    pub fn carry(&self, volume: &Arc<client::Volume>) {
        *held(&self.above) = Arc::downgrade(volume);
    }

    /// Ends all connections for good, but for those to these bricks.
    pub fn end_others(&self, bricks: &[usize]) {
        let others = self.all().into_iter().enumerate().filter(|(number, _)| !bricks.contains(number));
        others.for_each(|(_, link)| link.end());
    }

    /// Has a connection to a brick until that ends for good.
    fn keep(&self, link: &Link) {
        let mut count = 0;
        while !link.ends.load(Acquire) {
            let connected = self.greet(link, count);
            count += 1;
            let why = match connected {
                Ok(stream) => {
                    let reader = stream.try_clone();
                    *held(&link.stream) = Some(stream);
                    if link.ends.load(Acquire) {
                        link.end();
                    }
                    self.change(link);
                    link.was_tried.store(true, Release);
                    tracing::info!("connected to {}", link.volume.name);
                    let above = held(&self.above).upgrade();
                    if let Some(volume) = above {
                        self.tasks.spawn_ok(async move { volume.reopen().await });
                    }
                    let ended = reader.and_then(|reader| link.listen(reader));
                    self.change(link);
                    link.liveness.close();
                    *held(&link.stream) = None;
                    // Whoever waits hears that there will be no answer, and finds another epoch.
                    held(&link.waiting).clear();
                    ended.err().map_or_else(|| "the brick has ended it".to_owned(), |why| why.to_string())
                }
                Err(why) => why.to_string(),
            };
            let said = std::mem::replace(&mut *held(&link.why), why.clone());
            if why != said && !link.ends.load(Acquire) {
                tracing::warn!("no connection to {}: {why}", link.volume.name);
            }
            link.was_tried.store(true, Release);
            std::thread::sleep(RETRY);
        }
    }

    /// Bricks that are not connected, each with the reason.
    pub fn missing(&self) -> String {
        let missing = self.all().into_iter().filter(|link| link.connection().is_none());
        let tell = |link: Arc<Link>| {
            let (host, path) = link.place();
            format!("{}:{}: {}", host.unwrap_or_default(), path.unwrap_or_default(), held(&link.why))
        };
        missing.map(tell).collect::<Vec<_>>().join("; ")
    }

    /// A brick is connected, or lost.
    fn change(&self, link: &Link) {
        link.changes.fetch_add(1, AcqRel);
        self.changes.fetch_add(1, AcqRel);
    }

    /// Connects to a brick, and says who this is.
    fn greet(&self, link: &Link, count: u32) -> io::Result<TcpStream> {
        let get = |key: &str| link.volume.get(key).unwrap_or_default();
        let (host, path) = (get("remote-host"), get("remote-subvolume"));
        let port = match get("remote-port").parse() {
            Ok(port) => port,
            Err(_) => brick_port(host, path)?,
        };
        let mut stream = connect(host, port)?;
        let peer = stream.peer_addr()?.ip();
        link.is_local.store(peer.is_loopback() || peer == stream.local_addr()?.ip(), Relaxed);
        let identity = format!("{}{}-RECON_NO:-{count}", self.identity, link.volume.name);
        let mut dict = Dict::from_iter(
            [
                ("process-uuid", Value::text(identity)),
                ("process-name", Value::text("fuse")),
                ("volfile-key", Value::text(&self.name)),
                ("fops-version", Value::Int(i64::from(FOP.0))),
                ("clnt-lk-version", Value::Int(1)),
                ("client-version", Value::text("10.3")),
                ("opversion", Value::Int(100_000)),
            ]
            .map(|(key, value)| (key.as_bytes().to_vec(), value)),
        );
        // Whom it wants, and the name and password of the pool's own.
        for (key, value) in &link.volume.options {
            dict.set(key.clone().into_bytes(), Value::text(value));
        }
        let mut arguments = Vec::new();
        SetVolume { dict: dict.serialize().into() }.write(&mut arguments);
        let answer =
            call(&mut stream, 1, (HANDSHAKE.0, HANDSHAKE.1, Handshake::SetVolume as u32), &arguments)?;
        let reply = SetVolumeReply::read(&mut Reader::new(&answer)).map_err(broken)?;
        if reply.result < 0 {
            let said = Dict::deserialize(&reply.dict).map_err(broken)?;
            let why = String::from_utf8_lossy(said.text("ERROR").unwrap_or(b"no reason")).into_owned();
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, format!("it is refused: {why}")));
        }
        link.liveness.attach(&stream)?;
        Ok(stream)
    }
}

impl Link {
    /// Takes what comes until the connection ends.
    fn listen(&self, stream: TcpStream) -> io::Result<()> {
        let mut from = BufReader::with_capacity(AHEAD_BYTES, stream);
        let mut heard_at = Instant::now();
        loop {
            if from.buffer().is_empty() && !is_readable(from.get_ref(), QUIET)? {
                if held(&self.waiting).is_empty() {
                    heard_at = Instant::now();
                } else if self.liveness.ping_timeout().is_some_and(|time| heard_at.elapsed() > QUIET + time) {
                    return Err(io::Error::new(io::ErrorKind::TimedOut, "the brick does not answer"));
                } else {
                    self.ping()?;
                }
                continue;
            }
            let Some(record) = receive(&mut from)? else { return Ok(()) };
            heard_at = Instant::now();
            let mut reader = Reader::new(&record);
            if let Message::Reply(reply) = Message::read(&mut reader).map_err(broken)? {
                let results = record.len() - reader.rest().len();
                let waiter = held(&self.waiting).remove(&reply.xid);
                // Not served, it is as if there were no answer.
                if let Some(waiter) = waiter.filter(|_| reply.outcome.is_ok()) {
                    let _ = waiter.send(Answer { record, results });
                }
            }
        }
    }

    fn ping(&self) -> io::Result<()> {
        let xid = self.next.fetch_add(1, Relaxed);
        let mut bytes = vec![0; MARK_BYTES];
        Call { xid, procedure: (DUMP.0, DUMP.1, Dump::Ping as u32), caller: None }.write(&mut bytes);
        self.send(bytes, &[])
    }

    /// Sends a record, for which `bytes` have room for the mark at their beginning.
    fn send(&self, mut bytes: Vec<u8>, payload: &[u8]) -> io::Result<()> {
        let mark = record::mark(bytes.len() - MARK_BYTES + payload.len());
        bytes[..MARK_BYTES].copy_from_slice(&mark);
        let stream = held(&self.stream);
        let mut to = stream.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        let mut slices = [IoSlice::new(&bytes), IoSlice::new(payload)];
        let mut rest = &mut slices[..];
        while !rest.is_empty() {
            let written = to.write_vectored(rest)?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            IoSlice::advance_slices(&mut rest, written);
            while rest.first().is_some_and(|slice| slice.is_empty()) {
                rest = &mut rest[1..];
            }
        }
        Ok(())
    }
}

fn is_readable(stream: &TcpStream, patience: Duration) -> io::Result<bool> {
    let stream = stream.as_fd();
    let mut wanted = [PollFd::new(&stream, PollFlags::IN)];
    let timeout = rustix::event::Timespec { tv_sec: patience.as_secs() as i64, tv_nsec: 0 };
    match poll(&mut wanted, Some(&timeout)) {
        Ok(count) => Ok(count > 0),
        Err(rustix::io::Errno::INTR) => Ok(false),
        Err(why) => Err(why.into()),
    }
}

/// One record; none at the end of the stream.
fn receive(from: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    loop {
        let mut mark = [0; MARK_BYTES];
        if let Err(why) = from.read_exact(&mut mark) {
            let is_end = why.kind() == io::ErrorKind::UnexpectedEof && bytes.is_empty();
            return if is_end { Ok(None) } else { Err(why) };
        }
        let (length, is_last) = record::unmark(mark, bytes.len()).map_err(broken)?;
        let there = bytes.len();
        bytes.resize(there + length, 0);
        from.read_exact(&mut bytes[there..])?;
        if is_last {
            return Ok(Some(bytes));
        }
    }
}

impl Port for Links {
    fn call(
        &self,
        brick: usize,
        caller: &Caller<'_>,
        request: &Request<'_>,
        payload: &[u8],
    ) -> oneshot::Receiver<Answer> {
        let link = self.link(brick);
        let (sender, receiver) = oneshot::channel();
        let xid = link.next.fetch_add(1, Relaxed);
        let mut bytes = Vec::with_capacity(1024);
        bytes.resize(MARK_BYTES, 0);
        let procedure = (FOP.0, FOP.1, request.procedure() as u32);
        Call { xid, procedure, caller: Some(caller.clone()) }.write(&mut bytes);
        request.write(&mut bytes);
        let Some(connection) = link.connection() else { return receiver };
        held(&link.waiting).insert(xid, sender);
        if link.send(bytes, payload).is_err()
            && let Some(stream) = &*held(&link.stream)
            && link.connection() == Some(connection)
        {
            // Its reader notices, and tells all who wait.
            let _ = stream.shutdown(Shutdown::Both);
        }
        if link.connection() != Some(connection) {
            // Whoever noticed that it was lost may have told all who waited before.
            held(&link.waiting).remove(&xid);
        }
        receiver
    }

    fn connection(&self, brick: usize) -> Option<u32> {
        self.link(brick).connection()
    }

    fn is_responsive(&self, brick: usize) -> bool {
        self.link(brick).liveness.peer() == Some(Peer::Responsive)
    }

    fn is_local(&self, brick: usize) -> bool {
        self.link(brick).is_local.load(Relaxed)
    }

    fn epoch(&self) -> u64 {
        self.changes.load(Acquire)
    }

    fn now(&self) -> (u64, u32) {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        (since.as_secs(), since.subsec_nanos())
    }

    fn sleep(&self, duration: Duration) -> oneshot::Receiver<()> {
        self.timers.after(duration)
    }

    fn spawn(&self, task: Task) {
        self.tasks.spawn_ok(task);
    }

    fn new_gfid(&self) -> Gfid {
        crate::identity::new_gfid()
    }

    fn new_owner(&self) -> u64 {
        self.owners.fetch_add(1, Relaxed)
    }
}
