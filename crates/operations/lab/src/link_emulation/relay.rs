//! The relay process, which forwards frames across all impaired links of a lab.

use std::fs::File;
use std::io::Write;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Instant;

use control::{Peer, Server};
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::delay_queue::DelayQueue;
use super::socket::{HEADER_BYTES, PacketSocket, index_of};
use super::{LinkConfig, Reply};
use crate::error::{Context, Error, Result};
use crate::layout::{Lab, NETNS_ROOT};

/// The number of frames to read from one socket before serving the others.
const BATCH_FRAMES: usize = 64;

/// The epoll token of the eventfd that signals a new configuration.
const RECONFIGURE_TOKEN: u64 = u64::MAX;

/// A request to replace the settings of all network links on which the test lab emulates delay or loss, with
/// the channel for the reply.
type Reconfiguration = (Vec<LinkConfig>, Sender<Reply>);

/// Runs the process that emulates impaired links until it is killed. Prints `up` or an error as one line on
/// stdout, and then closes stdout.
pub fn run(lab: &Lab) -> Result<()> {
    // Detach from the caller's terminal.
    let _ = rustix::process::setsid();
    let started = start(lab);
    let line = started.as_ref().map_or_else(|error| error.to_string().replace('\n', "; "), |_| "up".into());
    // The caller may have been interrupted.
    let _ = writeln!(std::io::stdout(), "{line}");
    if let Ok(null) = File::options().write(true).open("/dev/null") {
        let _ = rustix::stdio::dup2_stdout(&null);
    }
    let (server, relay) = started?;
    server
        .serve(|_: Peer, configs: Vec<LinkConfig>| relay.configure(configs))
        .context(|| "serve the link relay's socket".into())
}

fn start(lab: &Lab) -> Result<(Server, RelayThread)> {
    let server =
        Server::bind(&lab.run_dir().join(super::SOCKET)).map_err(|e| Error::refused(e.to_string()))?;
    let fabric = Path::new(NETNS_ROOT).join(lab.fabric());
    let namespace = File::open(&fabric).context(|| format!("open {}", fabric.display()))?;
    Ok((server, RelayThread::start(Some(namespace))?))
}

/// The thread that forwards frames. It runs as long as the process, and ends the process if it fails.
pub struct RelayThread {
    waker: OwnedFd,
    orders: Sender<Reconfiguration>,
}

impl RelayThread {
    /// Starts the thread without links, in the given network namespace or else the caller's.
    pub fn start(namespace: Option<File>) -> Result<Self> {
        let waker = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)
            .context(|| "make an eventfd".into())?;
        let woken = waker.try_clone().context(|| "duplicate an eventfd".into())?;
        let (orders, receiver) = mpsc::channel();
        std::thread::Builder::new()
            .name("relay".into())
            .spawn(move || {
                let enter =
                    |it: File| move_into_link_name_space(it.as_fd(), Some(LinkNameSpaceType::Network));
                let entered = namespace.map_or(Ok(()), enter);
                let ended = entered.map_err(Into::into).and_then(|()| Relay::new(woken, receiver)?.run());
                // Exit, so that the control socket does not outlive the forwarding thread.
                eprintln!("lockstep lab wires: {ended:?}");
                std::process::exit(1);
            })
            .context(|| "start a thread".into())?;
        Ok(Self { waker, orders })
    }

    /// Replaces all links.
    pub fn configure(&self, configs: Vec<LinkConfig>) -> Reply {
        const GONE: &str = "the relay thread has exited";
        let (reply, answered) = mpsc::channel::<Reply>();
        self.orders.send((configs, reply)).map_err(|_| GONE)?;
        rustix::io::write(&self.waker, &1_u64.to_ne_bytes()).map_err(|error| error.to_string())?;
        answered.recv().map_err(|_| GONE)?
    }
}

/// An impaired link: a frame received on one end is queued and then sent on the other.
struct Link {
    config: LinkConfig,
    /// The two packet sockets between which frames are relayed: the one facing the lab server, then the one
    /// facing the bridge.
    ends: [PacketSocket; 2],
    /// The frames that are being delayed: first those from the lab server, then those to it.
    queues: [DelayQueue; 2],
}

impl Link {
    fn open(config: LinkConfig) -> std::io::Result<Option<Self>> {
        let (Some(port), Some(bridge)) = (index_of(&config.port), index_of(&config.end)) else {
            return Ok(None);
        };
        let ends = [PacketSocket::open(port)?, PacketSocket::open(bridge)?];
        // Use different seeds, so that the two directions lose different frames.
        let queues =
            [DelayQueue::new(config.outbound, config.seed), DelayQueue::new(config.inbound, !config.seed)];
        Ok(Some(Self { config, ends, queues }))
    }

    /// Whether this link's packet sockets are still bound to the network interfaces named in `config`.
    /// Rebooting a lab container creates new interfaces.
    fn matches(&self, config: &LinkConfig) -> bool {
        self.config.port == config.port
            && index_of(&config.port) == Some(self.ends[0].index())
            && index_of(&config.end) == Some(self.ends[1].index())
    }
}

struct Relay {
    began: Instant,
    woken: OwnedFd,
    requests: Receiver<Reconfiguration>,
    epoll: OwnedFd,
    links: Vec<Link>,
    scratch: Vec<u8>,
}

impl Relay {
    fn new(woken: OwnedFd, requests: Receiver<Reconfiguration>) -> std::io::Result<Self> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        epoll::add(&epoll, &woken, EventData::new_u64(RECONFIGURE_TOKEN), EventFlags::IN)?;
        let scratch = Vec::new();
        Ok(Self { began: Instant::now(), woken, requests, epoll, links: Vec::new(), scratch })
    }

    fn run(mut self) -> std::io::Result<()> {
        let mut events = Vec::with_capacity(64);
        loop {
            events.clear();
            let timeout = self.time_left();
            // epoll_wait(2) would round the timeout up to whole milliseconds.
            let waited = poll(&mut [PollFd::new(&self.epoll, PollFlags::IN)], timeout.as_ref());
            match waited.and_then(|_| {
                epoll::wait(&self.epoll, spare_capacity(&mut events), Some(&Timespec::default()))
            }) {
                Err(rustix::io::Errno::INTR) => {}
                ready => drop(ready?),
            }
            for event in &events {
                match event.data.u64() {
                    RECONFIGURE_TOKEN => self.handle_requests()?,
                    which => self.receive(which as usize / 2, which as usize % 2),
                }
            }
            self.deliver();
        }
    }

    /// Returns the time until the next delayed network frame must be forwarded, or `None` if no link has one
    /// queued.
    fn time_left(&self) -> Option<Timespec> {
        let dues = self.links.iter().flat_map(|link| &link.queues).filter_map(DelayQueue::next_due);
        let left = dues.min()?.saturating_sub(self.began.elapsed());
        Some(Timespec { tv_sec: left.as_secs() as i64, tv_nsec: left.subsec_nanos().into() })
    }

    /// Reads a batch of network frames from one end of an emulated link, and queues them for delayed
    /// forwarding to the other end.
    fn receive(&mut self, link: usize, end: usize) {
        // A reconfiguration may have removed the link since the event was reported.
        let Some(link) = self.links.get_mut(link) else { return };
        let now = self.began.elapsed();
        for _ in 0..BATCH_FRAMES {
            let Some(frame) = link.ends[end].receive(&mut self.scratch) else { break };
            let wire_bytes = frame.len() - HEADER_BYTES;
            link.queues[end].push(now, frame, wire_bytes);
        }
    }

    /// Forwards every queued network frame whose emulated delay has elapsed.
    fn deliver(&mut self) {
        let now = self.began.elapsed();
        for link in &mut self.links {
            for (queue, to) in link.queues.iter_mut().zip(link.ends.iter().rev()) {
                while let Some(frame) = queue.pop(now) {
                    to.send(&frame);
                }
            }
        }
    }

    /// Applies the new settings for the emulated network links that have arrived since the last call, and
    /// replies to each sender. Links that remain keep their queued frames.
    fn handle_requests(&mut self) -> std::io::Result<()> {
        let _ = rustix::io::read(&self.woken, &mut [0; 8]);
        while let Ok((configs, reply)) = self.requests.try_recv() {
            let done = self.reconfigure(configs);
            // The client may have been interrupted.
            let _ = reply.send(done.map_err(|error| error.to_string()));
        }
        Ok(())
    }

    fn reconfigure(&mut self, configs: Vec<LinkConfig>) -> std::io::Result<()> {
        let mut before = std::mem::take(&mut self.links);
        for config in configs {
            let link = match before.iter().position(|link| link.matches(&config)) {
                Some(index) => {
                    let mut link = before.swap_remove(index);
                    link.queues[0].set_quality(config.outbound);
                    link.queues[1].set_quality(config.inbound);
                    Some(link)
                }
                None => Link::open(config)?,
            };
            self.links.extend(link);
        }
        // Recreate the epoll set, because its tokens are indices into the old list.
        self.epoll = epoll::create(CreateFlags::CLOEXEC)?;
        epoll::add(&self.epoll, &self.woken, EventData::new_u64(RECONFIGURE_TOKEN), EventFlags::IN)?;
        for (number, link) in self.links.iter().enumerate() {
            for (end, socket) in link.ends.iter().enumerate() {
                let which = EventData::new_u64((number * 2 + end) as u64);
                epoll::add(&self.epoll, socket.as_fd(), which, EventFlags::IN)?;
            }
        }
        Ok(())
    }
}
