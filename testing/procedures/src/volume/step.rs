//! One line of a procedure on a volume, or a part of a fault.

use std::fmt;

/// A brick's directory. Disk N of a server is mounted at /diskN.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Brick {
    pub server: &'static str,
    pub path: String,
}

impl Brick {
    pub fn is_on_disk(&self, disk: u8) -> bool {
        self.path.starts_with(&format!("/disk{disk}/"))
    }
}

impl fmt::Display for Brick {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.server, self.path)
    }
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Step {
    Start,
    Stop,
    AddSet(Vec<Brick>),
    StartRebalance,
    AwaitRebalance,
    StartRemoval(Vec<Brick>),
    AwaitRemoval(Vec<Brick>),
    CommitRemoval(Vec<Brick>),
    /// Raises the replica count to this number, with one brick for each set.
    AddReplicas(usize, Vec<Brick>),
    /// Lowers the replica count to this number. Its `force` does not name what it discards: the manual promises a
    /// refusal if a last copy would leave.
    RemoveReplicas(usize, Vec<Brick>),
    ReplaceBrick {
        old: Brick,
        new: Brick,
    },
    StartReset(Brick),
    /// `reset-brick … commit force`.
    CommitReset {
        brick: Brick,
        accepts_loss: bool,
    },
    CreateSnapshot(String),
    RestoreSnapshot(String),
    /// It names what it discards.
    DeleteSnapshot(String),
    /// Waits until all bricks answer, and none has anything to heal.
    AwaitHeal,
    /// Waits until all servers are connected.
    AwaitPeers,
    /// Waits until the client has synced more files.
    AwaitWrites,
    /// A server loses power, boots, and mounts its disks. It does not start `glusterd`.
    PowerCycle(&'static str),
    StartGlusterd(&'static str),
    /// Puts a blank disk in the place of one that is not in use. The new disk is not mounted.
    SwapDisk(&'static str, u8),
    MountDisks(&'static str),
    /// Cuts the network between two machines until the next recovery.
    Partition(&'static str, &'static str),
    /// Freezes these servers for as long as the next step takes.
    Stall(&'static [&'static str]),
    /// Replaces a machine's program by a new file, as a package does.
    Install(&'static str),
    /// `lockstep upgrade`.
    Upgrade(&'static str),
    /// `lockstep upgrade --bricks`.
    UpgradeBricks(&'static str),
}
