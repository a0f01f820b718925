//! Reads FUSE requests from the kernel, and spawns a reactor task for each.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::task::Poll;

use fuse::{Call, Operation, Ring, Server};
use futures_util::FutureExt;
use gluster_client::BackgroundTasks;
use parking_lot::Mutex;

use crate::handler::Handler;
use crate::identity;
use crate::reactor::{Reactor, Source, Start};

/// The most FUSE requests to read from the kernel before running any, so that the resulting calls go to the
/// bricks together.
const BATCH_MAX: usize = 32;

/// A batch also ends at this much data, which is then still in the processor's cache when it is sent.
const BATCH_BYTES_MAX: usize = 2 << 20;

struct Mount {
    handler: Arc<Handler>,
    /// Started with the first request, because only a source can give the reactor a task that is not `Send`.
    background: Mutex<Option<BackgroundTasks>>,
    reactor: Arc<Reactor>,
    ended: Sender<io::Result<()>>,
}

/// The reader of /dev/fuse.
struct Device {
    server: Mutex<Server>,
    /// It has its own lock, so that the reactor never waits for a copier's read.
    received: Mutex<Received>,
}

#[derive(Default)]
struct Received {
    calls: Vec<Call>,
    /// Requests of a predecessor remain, for which the descriptor is not readable.
    has_backlog: bool,
    end: Option<io::Result<()>>,
}

/// The requests that arrive through a [`Device`] or a [`Ring`].
struct Requests<T> {
    descriptor: OwnedFd,
    channel: T,
    mount: Arc<Mount>,
}

/// Serves a mount on the reactor, and blocks until it is unmounted.
pub fn serve(
    server: Server,
    handler: Arc<Handler>,
    background: BackgroundTasks,
    reactor: &Arc<Reactor>,
) -> io::Result<()> {
    let (ended, end) = channel();
    let mount =
        Arc::new(Mount { handler, background: Some(background).into(), reactor: Arc::clone(reactor), ended });
    if let Some(ring) = server.ring()? {
        let descriptor = ring.as_fd().try_clone_to_owned()?;
        let source: Arc<dyn Source> =
            Arc::new(Requests { descriptor, channel: Mutex::new(ring), mount: Arc::clone(&mount) });
        reactor.watch(Arc::clone(&source))?;
        reactor.flush_soon(source);
    }
    server.stop_blocking()?;
    let descriptor = fuse::raise_descriptor(server.session().as_fd().try_clone_to_owned()?);
    let channel = Device { server: server.into(), received: Mutex::default() };
    let source: Arc<dyn Source> = Arc::new(Requests { descriptor, channel, mount });
    reactor.watch(Arc::clone(&source))?;
    reactor.poll_soon(source);
    end.recv().map_err(io::Error::other)?
}

impl Mount {
    fn start_background(&self, start: Start<'_>) {
        if let Some(background) = self.background.lock().take() {
            start(Box::pin(background.run()));
        }
    }

    fn task(&self, mut call: Call) -> impl Future<Output = ()> + use<> {
        call.share_data();
        identity::serving(call.request().unique, Box::pin(Arc::clone(&self.handler).serve(call)))
    }

    fn end(&self, source: &impl Source, outcome: io::Result<()>) {
        self.reactor.unwatch(source);
        drop(self.ended.send(outcome));
    }
}

impl<T> AsFd for Requests<T> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor.as_fd()
    }
}

impl Source for Requests<Device> {
    fn receive(&self) {
        let (mut server, mut bytes) = (self.channel.server.lock(), 0);
        for _ in 0..BATCH_MAX {
            match server.try_next() {
                Ok(Poll::Ready(Some(call))) => {
                    if let Operation::Write(_, data) = call.request().operation {
                        bytes += data.len();
                    }
                    self.channel.received.lock().calls.push(call);
                }
                Ok(Poll::Pending) => return,
                end => return self.channel.received.lock().end = Some(end.map(drop)),
            }
            if bytes >= BATCH_BYTES_MAX {
                break;
            }
        }
        let has_backlog = server.session().has_backlog();
        self.channel.received.lock().has_backlog = has_backlog;
    }

    fn ready(self: Arc<Self>, start: Start<'_>) {
        self.mount.start_background(start);
        let Received { calls, has_backlog, end } = std::mem::take(&mut *self.channel.received.lock());
        calls.into_iter().for_each(|call| start(Box::pin(self.mount.task(call))));
        if let Some(outcome) = end {
            self.mount.end(&*self, outcome);
        } else if has_backlog {
            self.mount.reactor.poll_soon(Arc::clone(&self) as _);
        }
    }
}

impl Requests<Mutex<Ring>> {
    fn submit_soon(self: &Arc<Self>) {
        self.mount.reactor.flush_soon(Arc::clone(self) as _);
    }
}

impl Source for Requests<Mutex<Ring>> {
    fn can_receive_ahead(&self) -> bool {
        false
    }

    fn ready(self: Arc<Self>, start: Start<'_>) {
        self.mount.start_background(start);
        let received = self.channel.lock().receive(|call| {
            let this = Arc::clone(&self);
            start(Box::pin(self.mount.task(call).map(move |()| this.submit_soon())));
        });
        match received {
            Ok(true) => self.submit_soon(),
            end => self.mount.end(&*self, end.map(drop)),
        }
    }

    fn flush(self: Arc<Self>) {
        if let Err(why) = self.channel.lock().submit() {
            self.mount.end(&*self, Err(why));
        }
    }
}
