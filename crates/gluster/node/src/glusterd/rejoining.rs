//! A server of the pool that was reinstalled, or whose working directory was emptied, takes its place again.
//!
//! It has its UUID and nothing else. The pool gives it the secret in the way of a probe, and only at an address of its
//! name: when an administrator probes it, or when it asks from that address and a port that only root can use.

use std::net::{IpAddr, SocketAddr};
use std::sync::PoisonError;
use std::time::Duration;

use gluster_engine::pool::{Change, Peer, Pool};
use gluster_engine::{Refusal, store};
use gluster_format::store::StoreFile;

use super::consensus::{Kept, LogCopy};
use super::peers::{self, Admission, Application, Invitation, Question, Reply, Roster, Secret, Welcome};
use super::server::Glusterd;
use super::{names, secret_path, state_path};

/// Between two attempts of a server that has only the files of its peers.
const RETRY: Duration = Duration::from_secs(3);

/// Rejoins the pool that the files in `peers` name, if this server has them and no volumes.
pub fn run(glusterd: &Glusterd) {
    let mut last: Option<Refusal> = None;
    loop {
        let (pool, hosts) = (glusterd.pool(), glusterd.stored_hosts());
        if hosts.is_empty()
            || !pool.volumes.is_empty()
            || glusterd.consensus().is_member() && pool.peers.len() > 1
        {
            return;
        }
        let mut refusal: Option<Refusal> = None;
        for host in &hosts {
            match glusterd.apply_at(host) {
                Ok(true) => return,
                Ok(false) => {}
                Err(new) => refusal = refusal.or(Some(new)),
            }
        }
        if let Some(refusal) = refusal.as_ref().filter(|_| refusal != last) {
            tracing::warn!("cannot rejoin its pool yet: {refusal}");
        }
        last = refusal;
        std::thread::sleep(RETRY);
    }
}

impl Glusterd {
    fn stored_hosts(&self) -> Vec<String> {
        let files = std::fs::read_dir(self.settings.directory.join("peers")).into_iter().flatten().flatten();
        let peers = files.filter_map(|file| {
            store::read_peer(&StoreFile::parse(&std::fs::read_to_string(file.path()).ok()?).ok()?).ok()
        });
        peers.filter(|peer| peer.id != self.id).flat_map(|peer| peer.names).collect()
    }

    /// Whether this server may give up the pool that it has: it decides about no volume.
    pub(super) fn may_rejoin(&self) -> bool {
        !self.consensus().is_member() || self.pool().volumes.is_empty()
    }

    /// Asks the server `host` to take this one back. False if that pool does not miss this server, or does not answer.
    pub(super) fn apply_at(&self, host: &str) -> Result<bool, Refusal> {
        if !self.may_rejoin() {
            return Ok(false);
        }
        let volumes = self.pool().volumes.iter().map(|volume| (volume.name.clone(), volume.id)).collect();
        let application = Application { id: self.id, token: self.secret().token(), volumes };
        for address in names::addresses(host) {
            match peers::apply(self.route(address), &application) {
                Ok(Admission::Granted) => return Ok(true),
                Ok(Admission::Refused(refusal)) => return Err(refusal),
                Ok(Admission::NotMissed) => break,
                Err(error) => tracing::debug!("{host} takes no application: {error}"),
            }
        }
        Ok(false)
    }

    /// A caller says that it is a server of this pool. Nothing of what it says is proven but its address and port.
    pub fn consider(&self, application: Application, caller: SocketAddr) -> Admission {
        let (pool, address) = (self.pool(), caller.ip().to_canonical());
        let is_open: bool = self.consensus().is_member() && !pool.is_handed_back;
        let Some(peer) = pool.peer(application.id).filter(|peer| is_open && peer.id != self.id) else {
            return Admission::NotMissed;
        };
        let name: &str = peer.name();
        let is_named: bool = peer.names.iter().any(|name| names::addresses(name).contains(&address));
        let is_known = |id| pool.volumes.iter().any(|volume| volume.id == id);
        let outcome = if !is_named || !peers::PRIVILEGED_PORTS.contains(&caller.port()) {
            Refusal::new(format!(
                "this server has the UUID of {name}, but does not call from a privileged port at an address of {name}. If it is \
                 {name}, correct the name, or run 'gluster peer probe {name}' on a server of the pool"
            ))
        } else if self.answers(peer) {
            return Admission::NotMissed;
        } else if let Some((volume, _)) = application.volumes.iter().find(|(_, id)| !is_known(*id)) {
            Refusal::new(format!(
                "this server has the volume {volume}, which the pool does not have. Stop glusterd, move vols/{volume} out of its \
                 working directory, and try again"
            ))
        } else {
            self.invite_back(peer, address, Some(application.token))
        };
        outcome.map_or_else(Admission::Refused, |()| Admission::Granted)
    }

    fn answers(&self, peer: &Peer) -> bool {
        matches!(self.ask(peer.id, Question::Ping), Ok(Reply::Done))
    }

    /// Who belongs to this pool, for an invitation.
    pub(super) fn roster(&self, token: Option<Vec<u8>>) -> Roster {
        let voters = self.consensus().copy().map(|copy| copy.voters().iter().map(|peer| peer.id).collect());
        Roster {
            members: self.pool().peers.iter().map(|peer| peer.id).collect(),
            voters: voters.unwrap_or_default(),
            token,
        }
    }

    fn invite_back(&self, peer: &Peer, address: IpAddr, token: Option<Vec<u8>>) -> Result<(), Refusal> {
        let name: &str = peer.name();
        tracing::info!("takes {name} back at {address}");
        let invitation =
            Invitation { roster: Some(self.roster(token)), ..Invitation::new(self.id, self.secret()) };
        match peers::join(self.route(address), &invitation) {
            Ok(Welcome::Member { id }) if id == peer.id => Ok(()),
            Ok(Welcome::Joined { id, .. }) if id == peer.id => {
                self.consensus().propose(Change::AddPeer(peer.clone()))
            }
            Ok(Welcome::Refused(refusal)) => Err(refusal),
            Ok(_) => Refusal::new(format!(
                "{name} is either already part of another cluster or having volumes configured"
            )),
            Err(error) => Refusal::new(format!("{name} cannot be reached at {address}: {error}")),
        }
    }

    /// `peer probe` of a server that the pool has. True if it had lost its place, and has it again.
    pub(super) fn bring_back(&self, peer: &Peer) -> Result<bool, Refusal> {
        if !self.consensus().is_member() || self.pool().is_handed_back {
            return Ok(false);
        }
        let (has_secret, roster) = (self.answers(peer), self.roster(None));
        if has_secret && roster.voters.contains(&peer.id) {
            return Ok(false);
        }
        // The pool's secret is not sent before it is known who is there.
        let question =
            Invitation { is_question: true, roster: Some(roster), ..Invitation::new(self.id, Secret::new()) };
        let mut addresses = peer.names.iter().flat_map(|name| names::addresses(name));
        match addresses.find_map(|address| Some((address, peers::join(self.route(address), &question).ok()?)))
        {
            Some((_, Welcome::Joined { id, .. })) if id != peer.id => Refusal::new(format!(
                "{name} has the UUID {id}, and the pool knows it as {known}. If it was reinstalled, stop glusterd there, write \
                 UUID={known} into its glusterd.info, start glusterd, and probe again",
                name = peer.name(),
                known = peer.id,
            )),
            Some((address, welcome)) if has_secret || matches!(welcome, Welcome::Joined { .. }) => {
                self.invite_back(peer, address, None).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    /// Takes this server's place as a voter, with a log made from those of the others. `inviter` is the address of one.
    pub(super) fn recover(&self, secret: &Secret, inviter: IpAddr) -> Result<(), Refusal> {
        let fetch = |address: IpAddr| match peers::ask(self.route(address), self.id, secret, &Question::Log) {
            Ok(Reply::Log(copy)) => Some(copy),
            _ => None,
        };
        let first: LogCopy =
            fetch(inviter).ok_or_else(|| Refusal(format!("{inviter} does not hand out the pool's log")))?;
        let mut copies: Vec<LogCopy> = std::thread::scope(|scope| {
            let others = first.voters().iter().filter(|peer| peer.id != self.id);
            let asked: Vec<_> = others
                .map(|peer| {
                    scope.spawn(|| peer.names.iter().flat_map(|name| names::addresses(name)).find_map(fetch))
                })
                .collect();
            asked.into_iter().filter_map(|thread| thread.join().ok()?).collect()
        });
        copies.insert(0, first);
        let path = state_path(&self.settings);
        let kept: Kept = Kept::recovered(&path, self.id, &copies)?;
        // No message of the pool may reach another log than this one, and no crash may leave its secret beside a pool of one.
        let mut current = self.secret.write().unwrap_or_else(PoisonError::into_inner);
        if self.consensus().is_member() {
            self.consensus().become_member(Kept::waiting(&path, self.id, Pool::clone(&self.pool())));
        }
        secret
            .write(&secret_path(&self.settings))
            .map_err(|error| Refusal(format!("the pool's secret cannot be kept: {error}")))?;
        self.consensus().become_member(kept);
        *current = secret.clone();
        tracing::info!("has rejoined its pool");
        Ok(())
    }

    /// `volume sync`. Members are always in step, so for them it only writes the store anew.
    pub(super) fn sync(&self, host: &str, volume: Option<&str>) -> Result<(), Refusal> {
        if names::server(&self.pool(), self.id, host) == Ok(self.id) {
            return Refusal::new("sync from localhost not allowed");
        }
        self.apply_at(host)?;
        let pool = self.pool();
        let peer = names::server(&pool, self.id, host).ok().and_then(|id| pool.peer(id));
        let peer: &Peer = peer.ok_or_else(|| Refusal(format!("{host}, is not a friend")))?;
        if !self.consensus().is_member() || !self.answers(peer) {
            return Refusal::new(format!("{host}, is not connected at the moment"));
        }
        // Any change in the log brings this server up to date, and makes it write all its files.
        self.check_majority(&pool)?;
        self.progress.wait(super::orders::PATIENCE);
        volume.map_or(Ok(()), |name| self.pool().volume(name).map(drop))
    }
}
