//! Keeps inodes usable between a lookup and the requests that the kernel sends for the same system call.
//!
//! Another client can remove an inode in that time. The kernel answers ESTALE by repeating the system call, but only
//! once. The lookup of that second attempt therefore takes a *hold*: it opens a file on its bricks, which keep an open
//! file whatever happens to its names, and remembers what there is to know about any other inode.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::O_RDONLY;
use gluster_format::rpc::Caller;
use gluster_sets::inode::{FILE, SYMBOLIC_LINK};
use parking_lot::Mutex;

use crate::{Handle, Inode, Result, Spawner, Volume};

/// A hold lasts for one to two of these periods.
pub const HOLD_PERIOD: Duration = Duration::from_secs(3);

/// A period ends early at this many holds.
const HOLDS_PER_PERIOD_MAX: usize = 4096;

/// What a held inode was like at its latest lookup.
#[derive(Clone, Debug)]
pub struct HeldInode {
    pub attributes: Iatt,
    /// The target, if the inode is a symbolic link.
    pub target: Option<Vec<u8>>,
}

struct Hold {
    inode: HeldInode,
    file: Option<Arc<Handle>>,
}

/// *Invariant:* an inode is in at most one period, and a timer runs while either has any.
#[derive(Default)]
struct Periods {
    current: BTreeMap<Gfid, Hold>,
    previous: BTreeMap<Gfid, Hold>,
    has_timer: bool,
}

impl Periods {
    fn remove(&mut self, gfid: &Gfid) -> Option<Hold> {
        self.current.remove(gfid).or_else(|| self.previous.remove(gfid))
    }

    /// Begins a new period, and returns the holds that have ended.
    fn advance(&mut self) -> Vec<Hold> {
        let current = std::mem::take(&mut self.current);
        std::mem::replace(&mut self.previous, current).into_values().collect()
    }
}

pub(crate) struct Holds {
    volume: Arc<Volume>,
    spawner: Spawner,
    periods: Mutex<Periods>,
}

impl Holds {
    pub fn new(volume: Arc<Volume>, spawner: Spawner) -> Arc<Self> {
        Arc::new(Self { volume, spawner, periods: Mutex::default() })
    }

    /// Holds an inode that a lookup has found. Fails with ENOENT or ESTALE if it has been removed since.
    pub async fn take(self: &Arc<Self>, inode: &Arc<Inode>, attributes: &Iatt) -> Result<()> {
        if self.renew(attributes) {
            return Ok(());
        }
        let root = &Caller::default();
        let mut hold = Hold { inode: HeldInode { attributes: attributes.clone(), target: None }, file: None };
        if inode.kind == FILE {
            hold.file = Some(self.volume.open(root, Arc::clone(inode), O_RDONLY).await?);
        } else if inode.kind == SYMBOLIC_LINK {
            hold.inode.target = Some(self.volume.read_link(root, inode).await?);
        }
        let ended = self.insert(inode.gfid, hold);
        self.release(ended).await;
        Ok(())
    }

    /// Returns false if the inode is not held.
    fn renew(&self, attributes: &Iatt) -> bool {
        let mut periods = self.periods.lock();
        let Some(mut hold) = periods.remove(&attributes.gfid) else { return false };
        hold.inode.attributes = attributes.clone();
        periods.current.insert(attributes.gfid, hold);
        true
    }

    /// Returns the holds that the new one displaces.
    fn insert(self: &Arc<Self>, gfid: Gfid, hold: Hold) -> Vec<Hold> {
        let mut periods = self.periods.lock();
        let mut ended = Vec::from_iter(periods.remove(&gfid));
        if periods.current.len() >= HOLDS_PER_PERIOD_MAX {
            ended.extend(periods.advance());
        }
        periods.current.insert(gfid, hold);
        if !std::mem::replace(&mut periods.has_timer, true) {
            let holds = Arc::clone(self);
            self.spawner.spawn(async move || holds.expire().await);
        }
        ended
    }

    pub fn find(&self, gfid: &Gfid) -> Option<HeldInode> {
        let periods = self.periods.lock();
        let hold = periods.current.get(gfid).or_else(|| periods.previous.get(gfid))?;
        Some(hold.inode.clone())
    }

    async fn expire(&self) {
        let mut has_timer = true;
        while has_timer {
            // A timer fails only when the process is ending.
            let _ = self.volume.transport().sleep(HOLD_PERIOD).await;
            let ended = {
                let mut periods = self.periods.lock();
                let ended = periods.advance();
                has_timer = !periods.previous.is_empty();
                periods.has_timer = has_timer;
                ended
            };
            self.release(ended).await;
        }
    }

    /// Ends all holds, because a graph switch carries over only the files that the kernel has open.
    pub async fn release_all(&self) {
        for _ in 0..2 {
            let ended = self.periods.lock().advance();
            self.release(ended).await;
        }
    }

    async fn release(&self, holds: Vec<Hold>) {
        for file in holds.into_iter().filter_map(|hold| hold.file) {
            self.volume.release(&file).await;
        }
    }
}
