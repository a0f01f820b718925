//! The volumes of one self-heal daemon, and the requests by which `glusterd` assigns them and triggers crawls.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use gluster_client::TranslatorState;
use gluster_connections::error::DaemonError;
use gluster_connections::management::Server as Glusterd;
use gluster_format::dict::Dict;
use gluster_format::management::{BrickOp, BrickOpReply};
use gluster_format::program::{self, Brick};
use gluster_format::rpc::{AcceptError, Call};
use gluster_format::xdr::{Reader, Xdr};
use gluster_rpc::{Connection, Outcome, Service};
use observe::Subject;
use parking_lot::Mutex;
use rustix::io::Errno;
use uuid::Uuid;

use super::graph::Graph;
use super::healer::Healer;

/// The delay between attempts to fetch a volfile.
const RETRY: Duration = Duration::from_secs(1);

/// The healers of a daemon, by the names of their volumes.
pub struct Volumes {
    healers: Mutex<BTreeMap<String, Arc<Healer>>>,
    /// The host and port of the `glusterd` that provides volfiles.
    glusterd: (String, u16),
    /// The server whose bricks are crawled; `None` for all bricks.
    server: Option<Uuid>,
    /// Whether `glusterd` assigns the volumes. Otherwise the command line names the only one.
    is_shared: bool,
}

impl Volumes {
    pub fn new(glusterd: (String, u16), server: Option<Uuid>, is_shared: bool) -> Self {
        Self { healers: Mutex::default(), glusterd, server, is_shared }
    }

    /// Starts healing the only volume, from the volfile `text`. If it has a `key`, follows its changes in `glusterd`.
    ///
    /// # Errors
    /// If the volfile is unusable.
    pub fn start_only(&self, name: &str, key: Option<&str>, text: &str) -> Result<(), DaemonError> {
        let healer = Healer::start(Graph::new(name, key.unwrap_or_default())?, self.server)?;
        healer.apply(text)?;
        key.map_or(Ok(()), |key| self.follow(&healer, key, text.to_owned()))?;
        healer.resume();
        self.healers.lock().insert(name.to_owned(), healer);
        Ok(())
    }

    /// Connects to the `wanted` volumes and leaves all others. Heals those that are paired with `true`; no heal of
    /// another volume goes on after this returns.
    fn assign(&self, wanted: &BTreeMap<String, bool>) -> Result<(), DaemonError> {
        let mut healers = self.healers.lock();
        healers.retain(|name, healer| {
            // Only closing its connections interrupts a crawl, so the healer is then replaced.
            let stays = wanted.get(name).is_some_and(|is_healed| *is_healed || healer.pause());
            if !stays {
                healer.end();
            }
            stays
        });
        for (name, is_healed) in wanted {
            if !healers.contains_key(name) {
                let key = format!("shd/{name}");
                let healer = Healer::start(Graph::new(name, &key)?, self.server)?;
                self.follow(&healer, &key, String::new()).inspect_err(|_| healer.end())?;
                healers.insert(name.clone(), healer);
            }
            if *is_healed {
                healers[name].resume();
            }
        }
        Ok(())
    }

    fn follow(&self, healer: &Arc<Healer>, key: &str, text: String) -> Result<(), DaemonError> {
        let healer = Arc::downgrade(healer);
        let glusterd = self.glusterd.clone();
        let key = key.to_owned();
        let thread = std::thread::Builder::new().name("volfile".into());
        thread.spawn(move || follow(&healer, &glusterd, &key, text)).map(drop).map_err(DaemonError::Threads)
    }

    fn all(&self) -> Vec<Arc<Healer>> {
        self.healers.lock().values().cloned().collect()
    }

    /// The daemon's part of each volume's entry in `lockstep status`.
    pub fn report(&self) -> Vec<Subject> {
        self.all().iter().map(|healer| healer.report()).collect()
    }

    /// The state of all volumes' translators, for a statedump.
    pub fn states(&self) -> Vec<TranslatorState> {
        self.all().iter().flat_map(|healer| healer.graph().states()).collect()
    }

    fn execute(&self, operation: Brick, input: &Dict<'_>) -> Result<Dict<'static>, Errno> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if operation == Brick::SvcAttach {
            let wanted = input.pairs.iter().map(|(name, value)| (text(name), value.as_number() == Some(1)));
            let outcome = self.assign(&wanted.collect());
            observe::refresh();
            return outcome.map(|()| Dict::default()).map_err(|why| {
                tracing::error!("cannot take on a volume: {why}");
                Errno::AGAIN
            });
        }
        let name = text(input.text("volname").unwrap_or_default());
        let healer = self.all().into_iter().find(|healer| !self.is_shared || healer.graph().name() == name);
        healer.ok_or(Errno::NOENT)?.execute(input)
    }
}

/// Applies each version of the volfile `key` that differs from the last, initially `text`, until the healer is dropped.
fn follow(healer: &Weak<Healer>, (host, port): &(String, u16), key: &str, mut text: String) {
    let mut follow_connection = || -> std::io::Result<()> {
        let mut glusterd = Glusterd::connect(host, *port, None)?;
        loop {
            let now = glusterd.volfile(key)?;
            match healer.upgrade().map(|healer| (now != text).then(|| healer.apply(&now))) {
                None => return Ok(()),
                Some(None) => {}
                Some(Some(Ok(()))) => tracing::info!("loaded the volfile {key}"),
                Some(Some(Err(why))) => tracing::error!("{key} is on hold until its volfile changes: {why}"),
            }
            text = now;
            glusterd.wait()?;
        }
    };
    let mut reported = String::new();
    while healer.strong_count() > 0 {
        if let Err(why) = follow_connection()
            && std::mem::replace(&mut reported, why.to_string()) != reported
        {
            tracing::info!("cannot follow the volfile {key} on {host}: {why}");
        }
        std::thread::sleep(RETRY);
    }
}

impl Service for Volumes {
    type Session = ();

    fn connected(&self, _: &Connection<()>) {}

    fn call(&self, _: &Arc<Connection<()>>, call: &Call<'_>, mut from: Reader<'_>) -> Outcome {
        let (number, version, procedure) = call.procedure;
        let operation = match Brick::of(procedure).filter(|_| (number, version) == program::BRICK) {
            Some(Brick::XlatorOp) => Brick::XlatorOp,
            Some(Brick::SvcAttach) if self.is_shared => Brick::SvcAttach,
            _ => return Outcome::Rejected(AcceptError::Procedure),
        };
        let request = match BrickOp::read(&mut from) {
            Ok(request) => request,
            Err(error) => return Outcome::ProtocolViolation(error.to_string()),
        };
        let reply = match self.execute(operation, &Dict::deserialize(&request.input).unwrap_or_default()) {
            Ok(output) => BrickOpReply { output: output.serialize().into(), ..BrickOpReply::default() },
            Err(errno) => BrickOpReply {
                result: -1,
                errno: errno.raw_os_error(),
                error: errno.to_string().into_bytes().into(),
                ..BrickOpReply::default()
            },
        };
        let mut results = Vec::new();
        reply.write(&mut results);
        Outcome::Reply(results, Vec::new())
    }

    fn disconnected(&self, _: &Connection<()>) {}
}
