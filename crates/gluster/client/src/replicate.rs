//! Bricks that hold the same (`cluster/replicate`).
//!
//! Every change is made on all of them while the others are locked out. Who misses one is told of in the others' changelogs: for each brick
//! three numbers, of data, metadata and entries that it misses (`trusted.afr.…`), so that nobody reads from it and it gets them later.

mod answers;
mod change;
mod changelog;
mod grip;
mod heal;
mod leased;
mod lock;
mod lookup;
mod read_child;
mod reading;
mod writing;

use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::Request;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use crate::connected::Connected;
use crate::graph::Subvolume;
use crate::inode::{FILE, Inode, kind};
use crate::layout::{LAYOUT, LINK, METADATA, Part, RENAME, VOLUME_COMMIT};
use crate::members::Members;
use crate::port::Port;
use crate::quorum::Quorum;
use crate::{Errno, Moment};

pub(crate) use answers::Answers;
pub(crate) use change::Change;
pub(crate) use changelog::Counter;
pub(crate) use grip::BEFORE_POST_OP;
pub use heal::{HealEntry, HealStatus, Resolution, Sweep, Unresolved};
pub(crate) use heal::{RESCUED, Rescue};
pub(crate) use lock::{Held, Lock, METADATA_START};
pub(crate) use writing::Writing;

/// `AFR_DIRTY`: somebody is changing it, or has died while he did.
pub(crate) const DIRTY: &str = "trusted.afr.dirty";

/// A subvolume.
pub(crate) struct Replicate {
    /// Its place in the volume.
    at: usize,
    pub name: String,
    /// See [`Subvolume::alias`].
    alias: String,
    bricks: Vec<Brick>,
    quorum: Quorum,
    /// The last brick holds names and changelogs, and no contents.
    has_arbiter: bool,
    /// `granular-entry-heal`: bricks keep the names that somebody misses.
    keeps_names: bool,
    /// `strict-locks`
    has_strict_locks: bool,
    /// `ensure-durability`
    ensures_durability: bool,
    /// How often this client has blamed a brick that it is connected to.
    distrusted: AtomicU64,
    /// The domain of locks of those who heal (`AFR_SH_DATA_DOMAIN_FMT`).
    healing: String,
    /// Where bricks keep what has lost its name on them alone, if they do.
    rescue: Option<Rescue>,
    self_heal: heal::SelfHeal,
    read_policy: read_child::ReadPolicy,
    /// The pid in its lock requests. Upstream's bricks hold back an UNLINK while another client has a lock, unless that is negative.
    pub lock_pid: AtomicI32,
    port: Arc<dyn Port>,
    /// What LOOKUP asks for beside the attributes.
    wishes: Dict<'static>,
}

struct Brick {
    /// The port's.
    number: usize,
    /// Its attribute in the others' changelogs.
    key: String,
    /// When a lookup last had to do without it, in seconds since 1970.
    unheard_at_s: AtomicU64,
}

/// Bricks that an inode can be read from.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Readable {
    /// Contents, or of a directory its entries.
    pub data: Members,
    pub metadata: Members,
    /// When that was so.
    epoch: (u64, Moment),
}

/// Where something is looked up.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Place<'a> {
    /// A name in a directory.
    Name(Gfid, &'a [u8]),
    /// An inode, whatever its name.
    Inode(Gfid),
}

/// What LOOKUP has found on a subvolume.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    pub attributes: Iatt,
    pub readable: Readable,
    /// Every brick has it, and has answered.
    is_from_all: bool,
    /// Of a directory.
    pub part: Option<Part>,
    /// Of a directory: the record of a rename that may not be complete.
    pub rename: Option<Vec<u8>>,
    /// Of the root: the volume's commit hash.
    pub commit: Option<u32>,
    /// This subvolume's owner, mode and attributes of the directory count.
    pub has_metadata: bool,
    /// The subvolume that has the contents, if this one has only a link to them; or to which they are being moved.
    pub link: Option<String>,
}

impl Found {
    /// Whether the contents are elsewhere.
    pub fn is_link(&self) -> bool {
        self.link.is_some() && is_link(&self.attributes)
    }
}

impl Replicate {
    /// `numbers` are the port's of all bricks of the graph.
    pub fn new(
        at: usize,
        subvolume: &Subvolume,
        numbers: &[usize],
        port: Arc<dyn Port>,
        this: Weak<Self>,
    ) -> Self {
        let options = &subvolume.replicate;
        let brick = |(brick, key): (&usize, &String)| Brick {
            number: numbers[*brick],
            key: key.clone(),
            unheard_at_s: AtomicU64::new(0),
        };
        let bricks: Vec<Brick> = subvolume.bricks.iter().zip(&subvolume.changelog_keys).map(brick).collect();
        let quorum = Quorum::of(options.get("quorum-type"), options.get("quorum-count"), bricks.len());
        let is_on = |option| options.flag(option) == Some(true);
        let volume_id = options.get("volume-id").and_then(|id| id.parse().ok());
        let mut wishes = Dict::default();
        if bricks.len() > 1 {
            for brick in &bricks {
                wishes.push(brick.key.clone().into_bytes(), Value::Uint(12));
            }
            wishes.push(DIRTY.as_bytes(), Value::Uint(12));
        }
        for (key, size) in [(LAYOUT, 16), (METADATA, 4), (LINK, 256), (VOLUME_COMMIT, 4), (RENAME, 1024)] {
            wishes.push(key.as_bytes(), Value::Uint(size));
        }
        Self {
            at,
            name: subvolume.name.clone(),
            alias: subvolume.alias.clone(),
            bricks,
            quorum,
            has_arbiter: options.get("arbiter-count") == Some("1"),
            keeps_names: is_on("granular-entry-heal"),
            has_strict_locks: subvolume.has_strict_locks,
            ensures_durability: options.flag("ensure-durability").unwrap_or(true),
            distrusted: AtomicU64::new(0),
            healing: format!("{}:self-heal", subvolume.name),
            rescue: volume_id.filter(|_| is_on("use-anonymous-inode")).map(Rescue::of),
            self_heal: heal::SelfHeal::new(options, port.heal_unit_bytes(), this),
            read_policy: read_child::ReadPolicy::new(options, subvolume.bricks.len(), &*port),
            lock_pid: AtomicI32::new(0),
            port,
            wishes,
        }
    }

    /// Whether a link with this name refers to it.
    pub fn is_named(&self, name: &str) -> bool {
        self.name == name || self.alias == name
    }

    /// Its bricks, as `afr_priv_dump` writes them.
    pub fn statedump(&self) -> String {
        let mut text = format!("[cluster/replicate.{}]\nchild_count={}\n", self.name, self.bricks.len());
        for (at, brick) in self.bricks.iter().enumerate() {
            let is_up = u8::from(self.port.connection(brick.number).is_some());
            text += &format!("child_up[{at}]={is_up}\npending_key[{at}]={}\n", brick.key);
        }
        text
    }

    /// The port's numbers of its bricks.
    pub fn numbers(&self) -> Vec<usize> {
        self.bricks.iter().map(|brick| brick.number).collect()
    }

    /// So many bricks.
    pub fn size(&self) -> usize {
        self.bricks.len()
    }

    fn all(&self) -> Members {
        Members::first(self.bricks.len())
    }

    fn up(&self) -> Members {
        self.all().iter().filter(|place| self.port.connection(self.bricks[*place].number).is_some()).collect()
    }

    /// Whether these bricks, by the port's numbers, have quorum and file contents.
    pub fn is_served_by(&self, is_usable: impl Fn(usize) -> bool) -> bool {
        let usable: Members =
            self.all().iter().filter(|place| is_usable(self.bricks[*place].number)).collect();
        self.has_quorum(usable) && !usable.and(self.with_contents()).is_empty()
    }

    /// How they are connected now.
    pub fn connected(&self) -> Connected {
        Connected::now(&self.port, self.bricks.iter().map(|brick| brick.number).collect())
    }

    /// Members that have contents.
    pub fn with_contents(&self) -> Members {
        if self.has_arbiter { Members::first(self.bricks.len() - 1) } else { self.all() }
    }

    /// How many have to say something before it is believed (`afr_get_quorum_count`).
    fn majority(&self) -> usize {
        match self.quorum {
            Quorum::None => 0,
            Quorum::Fixed(least) => least,
            Quorum::Auto => self.bricks.len() / 2 + 1,
        }
    }

    /// Whether so many may change something, or speak for all (`afr_has_quorum`).
    pub fn has_quorum(&self, members: Members) -> bool {
        self.quorum.is_met(members.len(), self.bricks.len(), members.has(0))
    }

    /// Whether a program's lock may be taken again on a brick that has returned, if `holders` have had it all along. Without
    /// a quorum of them another client may have had it meanwhile, which `strict-locks` does not tolerate.
    pub fn may_retake_locks(&self, holders: Members) -> bool {
        !self.has_strict_locks || self.has_quorum(holders)
    }

    /// Whether these bricks are a quorum without which no change can have been acknowledged.
    fn outvote(&self, members: Members) -> bool {
        let (twice, all) = (2 * members.len(), self.size());
        2 * self.majority() > all && (twice > all || twice == all && members.has(0))
    }

    /// GlusterFS's own doings, as root, with locks that are nobody else's.
    fn oneself(&self) -> Caller<'static> {
        let lock_owner = self.port.new_owner().to_be_bytes().to_vec().into();
        Caller { pid: self.lock_pid.load(Ordering::Relaxed), lock_owner, ..Caller::default() }
    }

    /// Calls some members at once, and waits for all.
    pub async fn ask<'r>(
        &self,
        whom: Members,
        caller: &Caller<'_>,
        payload: &[u8],
        request: impl Fn(usize) -> Request<'r>,
    ) -> Answers {
        let call = |place: usize| self.port.call(self.bricks[place].number, caller, &request(place), payload);
        let calls: Vec<_> = whom.iter().map(|place| (place, call(place))).collect();
        let mut answers = Answers::default();
        for (place, call) in calls {
            let answer = call.await.map_err(|_| Errno::NOTCONN);
            answers.all.push((place, answer.and_then(|answer| answer.outcome().map(|()| answer))));
        }
        answers
    }

    /// The same under a lock: a brick that has been connected anew has dropped it, and counts as not connected.
    async fn ask_on<'r>(
        &self,
        connected: &Connected,
        whom: Members,
        caller: &Caller<'_>,
        payload: &[u8],
        request: impl Fn(usize) -> Request<'r>,
    ) -> Answers {
        let lasting = connected.lasting();
        let mut answers = self.ask(whom.and(lasting), caller, payload, request).await;
        answers.all.extend(whom.minus(lasting).iter().map(|place| (place, Err(Errno::NOTCONN))));
        answers
    }

    /// The same of all that are connected; an error if too few have done it.
    pub async fn ask_all<'r>(
        &self,
        caller: &Caller<'_>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Answers, Errno> {
        let answers = self.ask(self.up(), caller, &[], request).await;
        if self.has_quorum(answers.succeeded()) { Ok(answers) } else { Err(answers.error()) }
    }

    /// Calls some members, and does not wait.
    pub fn tell<'r>(&self, whom: Members, caller: &Caller<'_>, request: impl Fn(usize) -> Request<'r>) {
        for place in whom.iter() {
            drop(self.port.call(self.bricks[place].number, caller, &request(place), &[]));
        }
    }

    /// Changes whenever what was readable may not be any more.
    fn trust_epoch(&self) -> (u64, Moment) {
        (self.port.epoch() + self.distrusted.load(Ordering::Acquire), Moment::now())
    }

    /// These bricks have just been blamed. One that is away changes the port's epoch when it returns.
    fn distrust(&self, blamed: Members) {
        if !blamed.and(self.up()).is_empty() {
            self.distrusted.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// From whom an inode can be read now.
    pub async fn readable(&self, inode: &Inode) -> Result<Readable, Errno> {
        if self.bricks.len() == 1 {
            let one = Members::one(0);
            return Ok(Readable { data: one, metadata: one, ..Readable::default() });
        }
        let known = inode.readable(self.at);
        // Another client recalls the leases before it blames a brick.
        let is_current =
            |(epoch, since)| epoch == self.trust_epoch().0 && self.keeps_leases(&inode.gfid, since);
        // A split brain may be resolved at any time.
        if let Some(known) = known.filter(|known| is_current(known.epoch) && !known.is_split()) {
            return Ok(known);
        }
        let (caller, place) = (Caller::default(), Place::Inode(inode.gfid));
        let found = match Box::pin(self.lookup(&caller, place)).await {
            Ok(found) if Box::pin(self.meet_split_brain(&found)).await => {
                Box::pin(self.lookup(&caller, place)).await
            }
            found => found,
        };
        match (found, known) {
            (Ok(found), _) => {
                inode.set_readable(self.at, Some(found.readable));
                Ok(found.readable)
            }
            // It has lost its last name, and is open: nobody looks it up, and nobody brings bricks what they missed.
            (Err(Errno::NOENT | Errno::STALE), Some(known)) if !inode.is_directory() => Ok(known),
            (Err(errno), _) => Err(errno),
        }
    }

    /// What these have just made can be read from them.
    pub fn fresh(&self, made: Members) -> Readable {
        Readable { data: made.and(self.with_contents()), metadata: made, epoch: self.trust_epoch() }
    }

    /// Whether enough bricks are connected.
    pub fn is_connected(&self) -> bool {
        self.has_quorum(self.up())
    }
}

/// `IS_DHT_LINKFILE_MODE`: it is a link if it says where to, too. One to which contents are being copied has their size.
pub(crate) fn is_link(attributes: &Iatt) -> bool {
    attributes.mode & 0o7777 == 0o1000 && kind(attributes.mode) == FILE
}
