//! What `glusterd` is made of, and how its parts reach each other.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use gluster_engine::pool::Pool;
use uuid::Uuid;

use super::consensus::{Audience, Consensus, News, number};
use super::names;
use super::peers::{self, Link, Links, Question, Reply, Route, Secret, Ways};
use super::processes::Processes;
use super::server_quorum::Withheld;
use super::settings::Settings;
use super::survey::Survey;
use super::watchers::Watchers;

/// How far this server's files, processes and clients have followed the configuration.
#[derive(Debug, Default)]
pub struct Progress {
    /// Changes that were heard of, and those that were followed.
    counts: Mutex<(u64, u64)>,
    moved: Condvar,
}

impl Progress {
    fn heard(&self) {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner).0 += 1;
    }

    /// Another change was followed.
    pub fn followed(&self) {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner).1 += 1;
        self.moved.notify_all();
    }

    /// Waits until all that was heard of until now was followed; not longer than this.
    pub fn wait(&self, patience: Duration) {
        let counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        let heard = counts.0;
        drop(self.moved.wait_timeout_while(counts, patience, |counts| counts.1 < heard));
    }
}

/// This server.
pub struct Glusterd {
    /// What it was told.
    pub settings: Settings,
    /// `MYUUID`.
    pub id: Uuid,
    /// Its bricks and self-heal daemons.
    pub processes: Processes,
    /// How far they are.
    pub progress: Progress,
    /// Clients that know a volfile.
    pub watchers: Watchers,
    /// Ways to the others for messages of Raft.
    pub links: Links,
    /// Which servers and bricks are up.
    pub survey: Survey,
    pub(super) secret: RwLock<Secret>,
    /// Held while a mover is started or ended.
    pub(super) tending: Mutex<()>,
    /// Held while an invitation is answered.
    pub(super) joining: Mutex<()>,
    /// The bricks that wait for server quorum. Locked while a brick is started.
    pub(super) withheld: Mutex<Withheld>,
    pool: RwLock<Arc<Pool>>,
    consensus: OnceLock<Consensus>,
    news: Mutex<Sender<News>>,
    /// Where others were last heard from: while this server joins, it does not know their names yet.
    seen: Mutex<HashMap<u64, IpAddr>>,
}

impl Glusterd {
    /// A server that has no part in any pool yet. What changes is told to `news`.
    pub fn new(
        settings: Settings,
        id: Uuid,
        secret: Secret,
        processes: Processes,
        news: Sender<News>,
    ) -> Self {
        Self {
            settings,
            id,
            processes,
            progress: Progress::default(),
            watchers: Watchers::default(),
            links: Links::default(),
            survey: Survey::default(),
            secret: RwLock::new(secret),
            tending: Mutex::default(),
            joining: Mutex::default(),
            withheld: Mutex::default(),
            pool: RwLock::default(),
            consensus: OnceLock::new(),
            news: Mutex::new(news),
            seen: Mutex::default(),
        }
    }

    /// The thread that agrees with the others.
    pub fn set_consensus(&self, consensus: Consensus) {
        assert!(self.consensus.set(consensus).is_ok(), "there is one");
    }

    /// The thread that agrees with the others.
    pub fn consensus(&self) -> &Consensus {
        self.consensus.get().expect("set before anybody is served")
    }

    /// The configuration as this server knows it.
    pub fn pool(&self) -> Arc<Pool> {
        Arc::clone(&self.pool.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// What the pool's servers know each other by.
    pub fn secret(&self) -> Secret {
        self.secret.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// A server was heard from there.
    pub fn has_seen(&self, number: u64, address: IpAddr) {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).insert(number, address);
    }

    /// The way to a server at this address.
    pub(super) fn route(&self, address: IpAddr) -> Route {
        Route { to: SocketAddr::new(address, self.settings.port), from: self.settings.bind }
    }

    /// The ways to the server of this number.
    fn routes(&self, wanted: u64) -> Vec<Route> {
        let pool = self.pool();
        let peer = pool.peers.iter().find(|peer| number(peer.id) == wanted);
        let named = peer.into_iter().flat_map(|peer| &peer.names).flat_map(|name| names::addresses(name));
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner).get(&wanted).copied();
        let mut routes: Vec<Route> = Vec::new();
        for address in named.chain(seen) {
            let route = self.route(address);
            if !routes.contains(&route) {
                routes.push(route);
            }
        }
        routes
    }

    /// Asks a server of the pool something; this one answers at once.
    ///
    /// # Errors
    /// If there is no answer.
    pub fn ask(&self, server: Uuid, question: Question) -> io::Result<Reply> {
        if server == self.id {
            return Ok(self.answer(question));
        }
        self.try_all(number(server), |route| peers::ask(route, self.id, &self.secret(), &question))
    }

    fn try_all<T>(&self, server: u64, reach: impl Fn(Route) -> io::Result<T>) -> io::Result<T> {
        let mut last = io::Error::new(io::ErrorKind::NotFound, "no address of it is known");
        for route in self.routes(server) {
            match reach(route) {
                Ok(reached) => return Ok(reached),
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}

impl Ways for Glusterd {
    fn open(&self, number: u64) -> io::Result<Link> {
        self.try_all(number, |route| Link::open(route, self.id, &self.secret()))
    }

    fn sent(&self, number: u64, has_arrived: bool, was_snapshot: bool) {
        self.consensus().sent(number, has_arrived, was_snapshot);
    }
}

/// What the thread that agrees with the others tells this server.
pub struct Ear(pub Arc<Glusterd>);

impl Audience for Ear {
    fn send(&self, to: u64, is_snapshot: bool, message: Vec<u8>) {
        self.0.links.send(&self.0, to, is_snapshot, message);
    }

    fn changed(&self, news: News) {
        self.0.survey.pool_changed();
        *self.0.pool.write().unwrap_or_else(PoisonError::into_inner) = Arc::clone(&news.pool);
        self.0.progress.heard();
        let _ = self.0.news.lock().unwrap_or_else(PoisonError::into_inner).send(news);
    }
}
