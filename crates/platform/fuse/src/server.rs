//! A multi-threaded FUSE server.

mod readers;

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::thread::{self, Scope};

use crate::abi::InitFlags;
use crate::call::Call;
use crate::device::Device;
use crate::notifier::Notifier;
use crate::session::{InitOptions, Message, Negotiated, Received, Session};
use readers::Readers;

/// Bounds on the number of descriptors and initial threads, otherwise one per CPU. A request may block on a disk or on
/// another request, so extra threads are started whenever all are busy.
const THREADS: std::ops::RangeInclusive<usize> = 8..=16;

/// Bounds on the number of threads that wait for requests, otherwise one per CPU. A single client has up to three
/// requests in progress, because RELEASE and FORGET are asynchronous.
const READERS: std::ops::RangeInclusive<usize> = 4..=16;

/// A FUSE session with one descriptor for each initial thread that will serve it. If it stores its requests, there is
/// one of both, and all further threads share that descriptor.
#[derive(Debug)]
pub struct Server {
    /// One session per thread. Never empty.
    sessions: Vec<Session<Arc<Device>>>,
}

impl Server {
    /// Answers INIT on a new mount.
    pub fn start(device: Device, options: &InitOptions) -> io::Result<Self> {
        let mut first = Session::start(Arc::new(device), options)?;
        if !first.negotiated().flags.contains(InitFlags::HAS_RESEND) {
            first.prepare_handover()?;
            return Ok(Self { sessions: vec![first] });
        }
        let threads =
            thread::available_parallelism().map_or(1, usize::from).clamp(*THREADS.start(), *THREADS.end());
        let mut sessions = vec![first];
        while sessions.len() < threads {
            let device = sessions[0].transport().try_clone()?;
            sessions.push(Session::resume(Arc::new(device), sessions[0].negotiated()));
        }
        Ok(Self { sessions })
    }

    /// Resumes the mount of a dead server from all of its `descriptors`, as [`Session::take_over`] does. The unanswered
    /// requests arrive again, marked with `Unique::is_resent`.
    pub fn resume(mut descriptors: Vec<OwnedFd>, negotiated: Negotiated) -> io::Result<Self> {
        if negotiated.flags.contains(InitFlags::OVER_IO_URING) {
            let why = "a mount that release 0.3.0 made with io_uring ends with its daemon; unmount it and mount it again";
            return Err(io::Error::new(io::ErrorKind::Unsupported, why));
        }
        let has_clones = negotiated.flags.contains(InitFlags::HAS_RESEND) && !descriptors.is_empty();
        let clones = if has_clones { descriptors.split_off(1) } else { Vec::new() };
        let mut sessions = vec![Session::take_over(descriptors, negotiated)?];
        let resume = |fd| Session::resume(Arc::new(Device::from_inherited(fd)), negotiated);
        sessions.extend(clones.into_iter().map(resume));
        Ok(Self { sessions })
    }

    /// The session from which `try_next` receives.
    pub fn session(&self) -> &Session<Arc<Device>> {
        &self.sessions[0]
    }

    /// The parameters negotiated in INIT.
    pub fn negotiated(&self) -> Negotiated {
        self.sessions[0].negotiated()
    }

    /// The descriptors that a supervisor must keep open for [`resume`](Self::resume). All are needed, because
    /// closing the last copy of one fails the requests that it delivered.
    pub fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.sessions.iter().flat_map(Session::descriptors)
    }

    /// A notifier for this mount, which stays usable during and after `run`.
    pub fn notifier(&self) -> Notifier<Arc<Device>> {
        Notifier::new(self.sessions[0].transport().clone())
    }

    /// Prepares for an event loop instead of `run`. The descriptor of [`session`](Self::session) is then readable
    /// when `try_next` has a request, apart from its backlog.
    pub fn stop_blocking(&self) -> io::Result<()> {
        self.sessions[0].transport().set_nonblocking(true)
    }

    /// Polls for the next request after `stop_blocking`. `Ready(None)` means that the file system was
    /// unmounted.
    pub fn try_next(&mut self) -> io::Result<Poll<Option<Call>>> {
        let session = &mut self.sessions[0];
        Ok(match session.receive()? {
            Received::Message(message) => {
                call(session, message).map_or(Poll::Pending, |call| Poll::Ready(Some(call)))
            }
            Received::Nothing => Poll::Pending,
            Received::Ended => Poll::Ready(None),
        })
    }

    /// Gives every request to `handler`, from several threads, until the file system is unmounted. A FORGET must
    /// not wait for another request.
    pub fn run(self, handler: impl Fn(Call) + Sync) -> io::Result<()> {
        let handler = &handler;
        let processors = thread::available_parallelism().map_or(1, usize::from);
        let readers = &Readers::new(processors.clamp(*READERS.start(), *READERS.end()));
        let failure: OnceLock<io::Error> = OnceLock::new();
        thread::scope(|scope| {
            let failure = &failure;
            for (number, session) in self.sessions.into_iter().enumerate() {
                let thread = thread::Builder::new().name(format!("fuse/{number}"));
                thread.spawn_scoped(scope, move || serve(scope, session, readers, handler, failure))?;
            }
            io::Result::Ok(())
        })?;
        failure.into_inner().map_or(Ok(()), Err)
    }
}

fn call(session: &Session<Arc<Device>>, message: Message) -> Option<Call> {
    let call = Call::new(message, session.transport().clone());
    call.inspect_err(|why| tracing::error!(%why, "malformed FUSE request from the kernel")).ok()
}

/// The loop of one serving thread. The first error of any thread goes to `failure`.
fn serve<'scope>(
    scope: &'scope Scope<'scope, '_>,
    mut session: Session<Arc<Device>>,
    readers: &'scope Readers,
    handler: &'scope (impl Fn(Call) + Sync),
    failure: &'scope OnceLock<io::Error>,
) {
    while readers.join() {
        let received = loop {
            match session.receive() {
                // Nothing limits the number of FORGETs, so they must not start threads.
                Ok(Received::Message(message)) if message.is_forget() => {
                    call(&session, message).into_iter().for_each(handler)
                }
                other => break other,
            }
        };
        let needs_thread = readers.leave();
        match received {
            Ok(Received::Message(message)) => {
                if needs_thread {
                    let another = session.clone();
                    let thread = thread::Builder::new().name("fuse/more".to_owned());
                    // If no thread can be started, requests wait until a running one is free.
                    let _ =
                        thread.spawn_scoped(scope, move || serve(scope, another, readers, handler, failure));
                }
                if let Some(call) = call(&session, message) {
                    handler(call);
                }
            }
            Ok(Received::Nothing) => {}
            Ok(Received::Ended) => return readers.end(),
            Err(error) => return drop(failure.set(error)),
        }
    }
}
