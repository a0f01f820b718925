//! Reads FUSE requests from the kernel, and spawns a reactor task for each.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::task::Poll;

use fuse::{Call, Ring, Server};
use futures_util::FutureExt;
use gluster_client::BackgroundTasks;
use parking_lot::Mutex;

use crate::handler::Handler;
use crate::identity;
use crate::reactor::{Reactor, Source, Start};

/// The most FUSE requests to read from the kernel before running any, so that the resulting calls go to the
/// bricks together.
const BATCH_MAX: usize = 32;

struct Mount {
    handler: Arc<Handler>,
    /// Started with the first request, because only a source can give the reactor a task that is not `Send`.
    background: Mutex<Option<BackgroundTasks>>,
    reactor: Arc<Reactor>,
    ended: Sender<io::Result<()>>,
}

/// The requests that arrive through a [`Server`]'s /dev/fuse, or through a [`Ring`].
struct Requests<T> {
    descriptor: OwnedFd,
    channel: Mutex<T>,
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
    let source: Arc<dyn Source> = Arc::new(Requests { descriptor, channel: Mutex::new(server), mount });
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

impl Source for Requests<Server> {
    fn ready(self: Arc<Self>, start: Start<'_>) {
        self.mount.start_background(start);
        let mut server = self.channel.lock();
        for _ in 0..BATCH_MAX {
            match server.try_next() {
                Ok(Poll::Ready(Some(call))) => start(Box::pin(self.mount.task(call))),
                Ok(Poll::Pending) => return,
                end => return self.mount.end(&*self, end.map(drop)),
            }
        }
        if server.session().has_backlog() {
            self.mount.reactor.poll_soon(Arc::clone(&self) as _);
        }
    }
}

impl Requests<Ring> {
    fn submit_soon(self: &Arc<Self>) {
        self.mount.reactor.flush_soon(Arc::clone(self) as _);
    }
}

impl Source for Requests<Ring> {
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
