//! The context that all code shares while the engine handles one event.

use drbd_api::admin::Refusal;

use crate::event::{Action, Actions, CommandId, IoRequestId, Level, Payload, RequestError, Tag};
use crate::time::Instant;

/// A source of random bytes. The daemon passes the system's generator, the simulation a seeded one.
pub type Entropy = Box<dyn FnMut(&mut [u8]) + Send>;

/// What all parts of the DRBD state machine share while it handles one event: the current time, the list of
/// actions for the daemon to perform, a counter for operation ids, and a source of randomness.
pub struct Context {
    /// The time of the event that is being handled.
    pub now: Instant,
    /// The actions, such as disk I/O and packets to send, that the DRBD state machine has requested so far
    /// while handling the current event.
    pub out: Actions,
    next_tag: u64,
    entropy: Entropy,
    name: String,
}

impl Context {
    /// Creates a context whose log messages start with the resource name `name`.
    pub fn new(name: &str, entropy: Entropy) -> Self {
        Self { now: Instant(0), out: Vec::new(), next_tag: 1, entropy, name: name.to_owned() }
    }

    /// Allocates an id with which to match a disk operation to its completion. It is unique within the DRBD
    /// resource.
    pub fn tag(&mut self) -> Tag {
        let tag = Tag(self.next_tag);
        self.next_tag += 1;
        tag
    }

    pub fn random<const N: usize>(&mut self) -> [u8; N] {
        let mut bytes = [0; N];
        (self.entropy)(&mut bytes);
        bytes
    }

    /// Returns a random number for use as a UUID.
    pub fn random_u64(&mut self) -> u64 {
        u64::from_ne_bytes(self.random())
    }

    /// Emits a log message, prefixed with the resource name.
    pub fn log(&mut self, level: Level, text: impl std::fmt::Display) {
        let text = format!("{}: {text}", self.name);
        self.out.push(Action::Log { level, text });
    }

    /// Emits a log message at level `Info`.
    pub fn info(&mut self, text: impl std::fmt::Display) {
        self.log(Level::Info, text);
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn reply(&mut self, ticket: CommandId, outcome: Result<Vec<String>, Refusal>) {
        self.out.push(Action::Reply { ticket, outcome });
    }

    /// Completes an application request with an error, and releases its data.
    pub fn fail_request(
        &mut self,
        volume: u16,
        request: IoRequestId,
        payload: Option<Payload>,
        fault: RequestError,
    ) {
        self.out.push(Action::Complete { volume, request, outcome: Err(fault) });
        if let Some(payload) = payload {
            self.out.push(Action::Release { payload });
        }
    }
}

impl std::fmt::Debug for Context {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Context(at {:?}, {} actions)", self.now, self.out.len())
    }
}
