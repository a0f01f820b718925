//! Bricks that hold the same (`cluster/replicate`).
//!
//! Every change is made on all of them while the others are locked out. Who misses one is told of in the others' changelogs: for each brick
//! three numbers, of data, metadata and entries that it misses (`trusted.afr.…`), so that nobody reads from it and it gets them later.

mod change;
mod heal;
mod leased;
mod lock;
mod read_child;
mod writing;

use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, Weak};

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Attributes, Lookup, PrePost, Reply, Request};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use crate::Errno;
use crate::graph::Subvolume;
use crate::inode::{Connected, DIRECTORY, FILE, Inode, kind};
use crate::layout::{LAYOUT, LINK, METADATA, Part, VOLUME_COMMIT};
use crate::members::Members;
use crate::port::{Answer, Port};

pub(crate) use change::{Change, Counter};
pub use heal::{HealEntry, HealStatus, Resolution, Sweep, Unresolved};
pub(crate) use heal::{RESCUED, Rescue};
pub(crate) use lock::{Held, Lock, METADATA_START};
pub(crate) use writing::Writing;

/// `AFR_DIRTY`: somebody is changing it, or has died while he did.
pub(crate) const DIRTY: &str = "trusted.afr.dirty";

/// How many bricks have to take a change (`quorum-type`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Quorum {
    None,
    Fixed(usize),
    /// More than half; of exactly half that with the first brick.
    Auto,
}

/// A subvolume.
pub(crate) struct Replicate {
    /// Its place in the volume.
    at: usize,
    pub name: String,
    bricks: Vec<Brick>,
    quorum: Quorum,
    /// The last brick holds names and changelogs, and no contents.
    has_arbiter: bool,
    /// `granular-entry-heal`: bricks keep the names that somebody misses.
    keeps_names: bool,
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
}

/// Bricks that an inode can be read from.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Readable {
    /// Contents, or of a directory its entries.
    pub data: Members,
    pub metadata: Members,
    /// When that was so.
    epoch: u64,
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
    /// Of a directory.
    pub part: Option<Part>,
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

/// What bricks have answered, by their places.
#[derive(Debug, Default)]
pub(crate) struct Answers(Vec<(usize, Result<Answer, Errno>)>);

impl Answers {
    pub fn succeeded(&self) -> Members {
        self.0.iter().filter(|(_, answer)| answer.is_ok()).map(|(place, _)| *place).collect()
    }

    pub fn errors(&self) -> impl Iterator<Item = Errno> {
        self.0.iter().filter_map(|(_, answer)| answer.as_ref().err().copied())
    }

    /// A brick that has missed something may have another inode of that name, and has opened that. Where all have it, it was there before.
    fn refuse_others(&mut self, made: Gfid) {
        let is_made = |answer: &Result<Answer, Errno>| {
            let reply = answer.as_ref().ok()?.read::<Reply<'_, Attributes>>().ok()?;
            Some(reply.0.body.attributes.gfid == made)
        };
        if self.0.iter().any(|(_, answer)| is_made(answer) == Some(true)) {
            for (_, answer) in self.0.iter_mut().filter(|(_, answer)| is_made(answer) == Some(false)) {
                *answer = Err(Errno::IO);
            }
        }
    }

    /// Why it failed, where it did.
    pub fn error(&self) -> Errno {
        self.errors().reduce(Errno::or).unwrap_or(Errno::NOTCONN)
    }

    /// The error that all have given: then nobody has done anything. Whoever is not connected may have.
    fn common_error(&self) -> Option<Errno> {
        let first = self.errors().next().filter(|errno| *errno != Errno::NOTCONN)?;
        (self.succeeded().is_empty() && self.errors().all(|errno| errno == first)).then_some(first)
    }

    /// One that succeeded, from whom something can be read if there is one.
    pub fn into_best(self, readable: Members) -> Result<Answer, Errno> {
        let error = self.error();
        let succeeded = self.0.into_iter().filter_map(|(place, answer)| Some((place, answer.ok()?)));
        let best = succeeded.min_by_key(|(place, _)| !readable.has(*place));
        best.map(|(_, answer)| answer).ok_or(error)
    }

    /// All that succeeded.
    pub fn each(&self) -> impl Iterator<Item = (usize, &Answer)> {
        self.0.iter().filter_map(|(place, answer)| Some((*place, answer.as_ref().ok()?)))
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
        let keys =
            options.get("afr-pending-xattr").map(|keys| keys.split(',').map(str::trim).collect::<Vec<_>>());
        let key = |at: usize| {
            let name = keys.as_ref().and_then(|keys| keys.get(at)).copied().unwrap_or_default();
            format!("trusted.afr.{name}")
        };
        let bricks: Vec<Brick> = subvolume
            .bricks
            .iter()
            .enumerate()
            .map(|(at, &brick)| Brick { number: numbers[brick], key: key(at) })
            .collect();
        let quorum = match options.get("quorum-type") {
            Some("fixed") => {
                Quorum::Fixed(options.get("quorum-count").and_then(|n| n.parse().ok()).unwrap_or(0))
            }
            Some("auto") => Quorum::Auto,
            None if bricks.len() > 2 => Quorum::Auto,
            _ => Quorum::None,
        };
        let is_on = |option| options.flag(option) == Some(true);
        let volume_id = options.get("volume-id").and_then(|id| id.parse().ok());
        let mut wishes = Dict::default();
        if bricks.len() > 1 {
            for brick in &bricks {
                wishes.push(brick.key.clone().into_bytes(), Value::Uint(12));
            }
            wishes.push(DIRTY.as_bytes(), Value::Uint(12));
        }
        for (key, size) in [(LAYOUT, 16), (METADATA, 4), (LINK, 256), (VOLUME_COMMIT, 4)] {
            wishes.push(key.as_bytes(), Value::Uint(size));
        }
        Self {
            at,
            name: subvolume.name.clone(),
            bricks,
            quorum,
            has_arbiter: options.get("arbiter-count") == Some("1"),
            keeps_names: is_on("granular-entry-heal"),
            healing: format!("{}:self-heal", subvolume.name),
            rescue: volume_id.filter(|_| is_on("use-anonymous-inode")).map(Rescue::of),
            self_heal: heal::SelfHeal::new(options, this),
            read_policy: read_child::ReadPolicy::new(options, subvolume.bricks.len(), &*port),
            lock_pid: AtomicI32::new(0),
            port,
            wishes,
        }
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
        // Whoever is lost in between changes the epoch once more.
        let epoch = self.port.epoch();
        Connected { epoch, to: self.bricks.iter().map(|brick| self.port.connection(brick.number)).collect() }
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
        let (count, all) = (members.len(), self.bricks.len());
        match self.quorum {
            Quorum::None => count > 0,
            Quorum::Fixed(least) => count >= least.max(1),
            Quorum::Auto if 2 * count == all => members.has(0),
            Quorum::Auto => 2 * count > all,
        }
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
        let mut answers = Answers(Vec::with_capacity(calls.len()));
        for (place, call) in calls {
            let answer = call.await.map_err(|_| Errno::NOTCONN);
            answers.0.push((place, answer.and_then(|answer| answer.outcome().map(|()| answer))));
        }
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

    /// Looks something up on all that are connected. A name that they do not have in common is healed first.
    pub async fn lookup(&self, caller: &Caller<'_>, place: Place<'_>) -> Result<Found, Errno> {
        let (found, is_whole) = self.look_up(caller, place).await;
        match place {
            // Somebody may have died while he made or removed it, which nobody has written down.
            Place::Name(parent, name)
                if !is_whole && Box::pin(self.heal_name(parent, name)).await.is_ok() =>
            {
                self.look_up(caller, place).await.0
            }
            Place::Name(..) => match found {
                Ok(found) if self.meet_split_brain(&found).await => self.look_up(caller, place).await.0,
                // The good copy is on a brick that is away (`afr_attempt_readsubvol_set`).
                Ok(found) if found.readable.is_split() && self.majority() > 0 && self.up() != self.all() => {
                    Err(Errno::NOTCONN)
                }
                found => found,
            },
            Place::Inode(_) => found,
        }
    }

    /// The same without healing; and whether all of them say the same.
    async fn look_up(&self, caller: &Caller<'_>, place: Place<'_>) -> (Result<Found, Errno>, bool) {
        let mut is_whole = true;
        let found = self.try_to_look_up(caller, place, &mut is_whole).await;
        (found, is_whole)
    }

    async fn try_to_look_up(
        &self,
        caller: &Caller<'_>,
        place: Place<'_>,
        is_whole: &mut bool,
    ) -> Result<Found, Errno> {
        let epoch = self.port.epoch();
        let request = |_| {
            let xdata = self.wishes.clone();
            Request::Lookup(match place {
                Place::Name(parent, name) => Lookup { parent, name: name.into(), xdata, ..Lookup::default() },
                Place::Inode(gfid) => Lookup { gfid, xdata, ..Lookup::default() },
            })
        };
        let answers = self.ask(self.up(), caller, &[], request).await;
        let mut replies = Vec::new();
        for (member, answer) in answers.each() {
            replies.push((member, answer.read::<Reply<'_, PrePost>>()?.0));
        }
        let is_same = replies.windows(2).all(|pair| pair[0].1.body.pre.gfid == pair[1].1.body.pre.gfid);
        let misses = answers.errors().any(|errno| errno == Errno::NOENT);
        if let Place::Name(parent, _) = place
            && !replies.is_empty()
            && (misses || !is_same)
        {
            *is_whole = self.up() != self.all();
            // Whoever misses entries of the directory does not know whether the name is there.
            let directory = Box::pin(self.lookup(caller, Place::Inode(parent))).await?.readable.data;
            let knowing = answers.succeeded().and(directory);
            if knowing.is_empty()
                && answers.0.iter().any(|(at, answer)| directory.has(*at) && answer.is_err())
            {
                return Err(Errno::NOENT);
            }
            if !knowing.is_empty() {
                replies.retain(|(member, _)| knowing.has(*member));
            }
            if replies.windows(2).any(|pair| pair[0].1.body.pre.gfid != pair[1].1.body.pre.gfid) {
                // Two files of one name, and neither is the older one.
                return Err(Errno::IO);
            }
        }
        let there: Members = replies.iter().map(|(member, _)| *member).collect();
        // Too few may not know what others have.
        let said = answers.0.iter().filter(|(_, answer)| !matches!(answer, Err(Errno::NOTCONN)));
        let said: Members = said.map(|(member, _)| *member).collect();
        if !self.has_quorum(said) {
            return Err(Errno::NOTCONN);
        }
        if there.is_empty() {
            if let Place::Name(parent, _) = place
                && said != self.all()
            {
                let directory = Box::pin(self.lookup(caller, Place::Inode(parent))).await?.readable.data;
                if said.and(directory).is_empty() {
                    // Each of them misses names.
                    return Err(Errno::IO);
                }
            }
            return Err(answers.error());
        }
        if !self.has_quorum(there) {
            return Err(Errno::NOTCONN);
        }
        let is_directory = kind(replies[0].1.body.pre.mode) == DIRECTORY;
        let accused = |counter: Counter| -> Members {
            let is_missed = |place: &usize| {
                let key = &self.bricks[*place].key;
                replies.iter().any(|(_, reply)| {
                    counter.is_set(reply.xdata.get(key).and_then(Value::as_bytes).unwrap_or_default())
                })
            };
            if self.bricks.len() < 2 { Members::NONE } else { self.all().iter().filter(is_missed).collect() }
        };
        let data = accused(if is_directory { Counter::Entry } else { Counter::Data });
        let contents = if is_directory { self.all() } else { self.with_contents() };
        let mut readable = Readable {
            data: there.minus(data).and(contents),
            metadata: there.minus(accused(Counter::Metadata)),
            epoch,
        };
        let Iatt { gfid, mode, .. } = replies[0].1.body.pre;
        if kind(mode) == FILE {
            readable.data = without_short_copies(readable.data, &replies);
        }
        self.review(gfid, mode, there, &mut readable);
        let choice = readable.is_split().then(|| self.split_brain_choice(&gfid)).flatten();
        let rank = |at: usize| (choice != Some(at), !readable.data.has(at), !readable.metadata.has(at));
        let best = replies.iter().min_by_key(|(at, _)| rank(*at));
        let (_, reply) = best.expect("somebody has it");
        let bytes = |key: &str| reply.xdata.get(key).and_then(Value::as_bytes);
        let link = reply.xdata.text(LINK).map(|name| String::from_utf8_lossy(name).into_owned());
        Ok(Found {
            attributes: reply.body.pre.clone(),
            readable,
            part: bytes(LAYOUT).and_then(Part::decode),
            commit: reply.xdata.text(VOLUME_COMMIT).and_then(|text| str::from_utf8(text).ok()?.parse().ok()),
            has_metadata: bytes(METADATA).is_some(),
            link,
        })
    }

    /// From whom an inode can be read now.
    pub async fn readable(&self, inode: &Inode) -> Result<Readable, Errno> {
        if self.bricks.len() == 1 {
            let one = Members::one(0);
            return Ok(Readable { data: one, metadata: one, epoch: 0 });
        }
        let known = inode.readable(self.at);
        // A split brain may be resolved at any time.
        if let Some(known) = known.filter(|known| known.epoch == self.port.epoch() && !known.is_split()) {
            return Ok(known);
        }
        let (caller, place) = (Caller::default(), Place::Inode(inode.gfid));
        let found = match self.lookup(&caller, place).await {
            Ok(found) if self.meet_split_brain(&found).await => self.lookup(&caller, place).await,
            found => found,
        };
        match (found, known) {
            (Ok(found), _) => {
                inode.set_readable(self.at, Some(found.readable));
                Ok(found.readable)
            }
            // It has lost its last name, and is open: nobody looks it up, and nobody brings bricks what they missed.
            (Err(Errno::NOENT | Errno::STALE), Some(known)) => Ok(known),
            (Err(errno), _) => Err(errno),
        }
    }

    /// What these have just made can be read from them.
    pub fn fresh(&self, made: Members) -> Readable {
        Readable { data: made.and(self.with_contents()), metadata: made, epoch: self.port.epoch() }
    }

    /// Whether enough bricks are connected.
    pub fn is_connected(&self) -> bool {
        self.has_quorum(self.up())
    }

    /// Asks one that misses nothing; another one, if that is lost.
    pub async fn read<'r>(
        &self,
        inode: &Inode,
        caller: &Caller<'_>,
        counter: Counter,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Answer, Errno> {
        self.read_from(inode, caller, counter, request).await.map(|(_, answer)| answer)
    }

    /// The same, and which one it was.
    pub async fn read_from<'r>(
        &self,
        inode: &Inode,
        caller: &Caller<'_>,
        counter: Counter,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<(usize, Answer), Errno> {
        loop {
            let epoch = self.port.epoch();
            match self.try_to_read(inode, caller, counter, &request).await {
                // Others are there now.
                Err(Errno::IO | Errno::NOTCONN) if self.port.epoch() != epoch => {}
                outcome => return outcome,
            }
        }
    }

    async fn try_to_read<'r>(
        &self,
        inode: &Inode,
        caller: &Caller<'_>,
        counter: Counter,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<(usize, Answer), Errno> {
        let readable = self.readable(inode).await?;
        let mut members = self.read_candidates(inode, readable, counter);
        if members.is_empty() {
            // Each misses something that another one has.
            return Err(Errno::IO);
        }
        while let Some(place) = self.read_child(&inode.gfid, members, readable) {
            let one = Members::one(place);
            match self.measured(place, self.ask(one, caller, &[], &request)).await.into_best(one) {
                Err(Errno::NOTCONN) => members = members.minus(one),
                answer => return Ok((place, answer?)),
            }
        }
        Err(Errno::NOTCONN)
    }
}

/// Appends are not flushed before the post-op, so a power cut can leave a short copy that no changelog accuses
/// (`afr_accuse_smallfiles`). The size of a dirty copy proves nothing: a write or a truncation may be under way.
fn without_short_copies(readable: Members, replies: &[(usize, Reply<'_, PrePost>)]) -> Members {
    let copies = replies.iter().filter(|(member, _)| readable.has(*member));
    let clean = copies.clone().filter(|(_, reply)| {
        !Counter::Data.is_set(reply.xdata.get(DIRTY).and_then(Value::as_bytes).unwrap_or_default())
    });
    let size = clean.map(|(_, reply)| reply.body.pre.size).max().unwrap_or(0);
    copies.filter(|(_, reply)| reply.body.pre.size >= size).map(|(member, _)| *member).collect()
}

/// `IS_DHT_LINKFILE_MODE`: it is a link if it says where to, too. One to which contents are being copied has their size.
pub(crate) fn is_link(attributes: &Iatt) -> bool {
    attributes.mode & 0o7777 == 0o1000 && kind(attributes.mode) == FILE
}
