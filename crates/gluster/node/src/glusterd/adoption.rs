//! A pool changes hands: from upstream's `glusterd` to this one, and back. Its bricks go on all the while, whoever's they are.
//!
//! A server that finds upstream's store serves its volumes and changes nothing. Once all servers of the pool are that far, one of them founds
//! a log with what is in the store and takes the others in. The way back is a last change in that log: from then on the store is all there is.

use std::time::{Duration, Instant};

use gluster_engine::admin::{Maker, Place, Role};
use gluster_engine::pool::{Brick, Change, Peer, Pool, State, Volume};
use gluster_engine::{Refusal, store};
use sha2::{Digest as _, Sha256};

use super::consensus::{Kept, number};
use super::orders::Step;
use super::peers::{self, Invitation, Question, Reply, Secret, Welcome};
use super::server::Glusterd;
use super::{names, state_path};

/// For all servers to have written their stores.
const PATIENCE: Duration = Duration::from_secs(10);

/// Between two questions whether they have.
const POLL: Duration = Duration::from_millis(100);

/// What two servers that know the same volumes have in common, and nobody else knows: volumes' passwords are in it.
pub fn likeness(pool: &Pool) -> [u8; 32] {
    let mut volumes: Vec<_> = pool.volumes.iter().collect();
    volumes.sort_by_key(|volume| &volume.name);
    let mut digest = Sha256::new();
    for volume in volumes {
        // An earlier release has no preserved fields, and must arrive at the same.
        let text = store::volume(&Volume { preserved: Vec::new(), ..volume.clone() }).to_string();
        // Servers keep options in orders of their own.
        let mut lines: Vec<&str> = text.lines().collect();
        lines.sort_unstable();
        digest.update(format!("{}\n{}\n", volume.name, lines.join("\n")));
    }
    digest.finalize().into()
}

impl Glusterd {
    /// `gluster adopt`: what is in upstream's store becomes this pool's configuration. Servers that are away come later, by the same
    /// command; with `force` it goes on without them.
    ///
    /// # Errors
    /// If nothing is taken over, or not by all.
    pub fn adopt(&self, force: bool) -> Result<Option<String>, Refusal> {
        let pool = self.pool();
        let others: Vec<&Peer> = pool.peers.iter().filter(|peer| peer.id != self.id).collect();
        if pool.is_handed_back {
            self.consensus().propose(Change::Adopt)?;
        } else if !self.consensus().is_member() {
            self.check_adoptable(&pool)?;
            let mut own_name = None;
            let mut trouble = Vec::new();
            for peer in &others {
                match self.invite(peer, true) {
                    Ok(Welcome::Joined { caller, .. }) => own_name = own_name.or(Some(caller)),
                    Ok(Welcome::Refused(refusal)) => {
                        trouble.extend(refusal.0.lines().map(|line| format!("{}: {line}", peer.name())));
                    }
                    Ok(_) => trouble.push(format!(
                        "{}: it knows other volumes than this server, or is of another pool",
                        peer.name()
                    )),
                    Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                        trouble.push(format!("{}: GlusterFS's own glusterd is running there", peer.name()));
                    }
                    Err(_) if force => {}
                    Err(error) => trouble.push(format!("{}: {error}", peer.name())),
                }
            }
            if !trouble.is_empty() {
                return Refusal::new(format!(
                    "nothing is taken over. All servers of the pool have to run this glusterd, with the same volumes:\n{}",
                    trouble.join("\n")
                ));
            }
            let secret = Secret::new();
            let mut pool = (*pool).clone();
            if let Some(own) = pool.peers.iter_mut().find(|peer| peer.id == self.id && peer.names.is_empty())
            {
                own.names.extend(own_name);
            }
            tracing::info!("takes the pool of {} over", self.settings.directory.display());
            self.change_pool(secret, Kept::founded(&state_path(&self.settings), self.id, pool));
        }
        let mut missing = Vec::new();
        for peer in others {
            let outcome = match self.invite(peer, false) {
                Ok(Welcome::Member { .. }) => Ok(()),
                Ok(Welcome::Joined { .. }) => self.consensus().propose(Change::AddPeer(peer.clone())),
                Ok(Welcome::Refused(refusal)) => Err(refusal),
                Ok(_) => Refusal::new("it is of another pool"),
                Err(error) => Refusal::new(error.to_string()),
            };
            if let Err(refusal) = outcome {
                missing.push(format!("{}: {refusal}", peer.name()));
            }
        }
        if missing.is_empty() {
            return Ok(None);
        }
        Ok(Some(format!(
            "the pool is taken over, but for these servers; 'gluster adopt' once more brings them in:\n{}",
            missing.join("\n")
        )))
    }

    /// Invites a server that the store names. `is_question`: only asks whether it would come.
    fn invite(&self, peer: &Peer, is_question: bool) -> std::io::Result<Welcome> {
        let invitation = Invitation {
            from: self.id,
            secret: self.secret(),
            likeness: Some(likeness(&self.pool())),
            is_question,
            roster: None,
        };
        let mut last = std::io::Error::new(std::io::ErrorKind::NotFound, "its name leads nowhere");
        for address in peer.names.iter().flat_map(|name| names::addresses(name)) {
            match peers::join(self.route(address), &invitation) {
                Ok(welcome) => {
                    self.has_seen(number(peer.id), address);
                    return Ok(welcome);
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// `gluster hand-back`: when this returns, upstream's `glusterd` may take this one's place on each server.
    ///
    /// # Errors
    /// If a server has not written its store; it is said which.
    pub fn hand_back(&self) -> Result<(), Refusal> {
        if !self.pool().is_handed_back {
            self.consensus().propose(Change::HandBack)?;
        }
        let pool = self.pool();
        let until = Instant::now() + PATIENCE;
        loop {
            let replies = self.ask_all(pool.peers.iter().map(|peer| peer.id), |_| Question::HandBack);
            let late = replies.iter().filter(|(_, reply)| !matches!(reply, Ok(Reply::Done)));
            let late: Vec<&str> = late.filter_map(|(id, _)| Some(pool.peer(*id)?.name())).collect();
            if late.is_empty() {
                return Ok(());
            }
            if Instant::now() > until {
                return Refusal::new(format!(
                    "these servers have not heard of it: {}. Nothing changes any more; start their glusterd and hand back again, or \
                     'gluster adopt' to go on",
                    late.join(", ")
                ));
            }
            std::thread::sleep(POLL);
        }
    }

    /// `gluster adopt` and `gluster hand-back` with a brick: another program serves it, at the same port. Clients of a replicated volume
    /// notice nothing; the brick is brought what it misses meanwhile.
    ///
    /// # Errors
    /// If the brick stays as it is.
    pub fn exchange(&self, pool: &Pool, brick: &Place, maker: Maker, force: bool) -> Result<(), Refusal> {
        let named = brick.to_string();
        let place = |volume: &Volume| volume.bricks.iter().position(|brick| brick.to_string() == named);
        let found = pool.volumes.iter().find_map(|volume| Some((volume, place(volume)?)));
        let Some((volume, index)) = found else {
            return Refusal::new(format!("{brick} is no brick of a volume"));
        };
        let name = &volume.name;
        if volume.state != State::Started {
            return Refusal::new(format!("Volume {name} is not started"));
        }
        if !force {
            if !volume.is_replicated() {
                return Refusal::new(format!(
                    "{brick} has the only copy of its files: clients get errors until another program serves it. 'force' does it all the same"
                ));
            }
            let first = index - index % volume.replicas as usize;
            let processes = self.processes_of(volume, false);
            let runs = |brick: &Brick| {
                let role = Role::Brick(brick.into());
                processes.iter().any(|process| process.role == role && process.pid.is_some())
            };
            let set = &volume.bricks[first..first + volume.replicas as usize];
            if let Some(down) = set.iter().find(|brick| !runs(brick)) {
                return Refusal::new(format!(
                    "{down} has the same files and is not there: start it first, or use 'force'"
                ));
            }
        }
        let question = Question::Exchange { volume: name.clone(), path: brick.path.clone(), maker, force };
        self.demand(volume.bricks[index].server, &brick.host, question, Step::PreValidation)
    }

    /// The same for a brick of this server.
    pub(super) fn exchange_own(
        &self,
        name: &str,
        path: &str,
        maker: Maker,
        force: bool,
    ) -> Result<(), Refusal> {
        let pool = self.pool();
        let volume = pool.volume(name)?;
        let brick = volume.bricks.iter().find(|brick| brick.server == self.id && brick.path == path);
        let brick = brick.ok_or_else(|| Refusal(format!("{path} is no brick of {name}")))?;
        let missed = missed_by_others(path);
        if missed > 0 && !force {
            return Refusal::new(format!(
                "{missed} files wait to be healed from {brick}: wait until 'gluster volume heal {name} info' has none, or use 'force'"
            ));
        }
        self.check_blank(volume, brick).map_err(|error| Refusal(format!("{brick}: {error:#}")))?;
        let port = self.processes.brick(name, brick).map(|running| running.port);
        self.processes.stop_brick(name, brick);
        let started = self.start_brick(volume, brick, maker, port);
        started.or_else(|error| {
            tracing::error!("brick {brick}: {error}");
            // Whose program it is matters less than that there is one.
            let _ = self.start_brick(volume, brick, Maker::Lockstep, port);
            Refusal::new(format!("{brick}: {error}"))
        })
    }
}

/// Files of which a brick has noted that others have missed something (`indices/xattrop`).
fn missed_by_others(brick: &str) -> usize {
    let entries =
        std::fs::read_dir(format!("{brick}/.glusterfs/indices/xattrop")).into_iter().flatten().flatten();
    entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"xattrop-")).count()
}
