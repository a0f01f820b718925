//! The kinds of storage that are drilled, and what a drill needs from each.

use std::collections::BTreeMap;
use std::fmt;

use fastrand::Rng;

use super::promise::{Promise, WholeCopy};
use super::step::Step;
use super::{geo, mirror, volume};
use crate::site::Site;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// A replicated volume with snapshots, in a pool of three.
    Volume,
    /// A geo-replication session between two pools.
    Geo,
    /// A DRBD resource with two volumes.
    Mirror,
}

/// Something that happens to the servers between two steps. Every server stays reachable for the drill itself, so
/// that its disks can be read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// A server loses power, and boots without starting Lockstep.
    Crash,
    /// A server loses power, and starts Lockstep again.
    Reboot,
    /// Like `Reboot`, but one of its disks comes back blank.
    LostDisk,
    /// The network between the servers fails until the next recovery.
    Partition,
    /// The other servers are frozen during the next step.
    Stall,
}

/// A procedure of the manual: its name, and a function that returns its steps for the present state of `S`. It returns
/// none if the procedure does not apply.
pub type Procedure<S> = (&'static str, fn(&mut S, &Site, &mut Rng) -> Vec<Step>);

/// What Lockstep and the disks show at one moment.
#[derive(Default)]
pub struct Survey {
    /// The whole copies in the places that Lockstep names.
    pub copies: Vec<WholeCopy>,
    /// The configuration as each server prints it, if it answers. A refused command must leave it unchanged.
    pub configurations: BTreeMap<&'static str, String>,
}

/// Storage on lab servers, with a load.
pub trait Subject: Sized + 'static {
    const SERVERS: &'static [&'static str];
    /// The servers on which the load can run.
    const WRITERS: &'static [&'static str];
    /// The server of a geo-replication session's secondary.
    const SECONDARY: Option<&'static str> = None;
    const PROCEDURES: &'static [Procedure<Self>];
    const FAULTS: &'static [Fault];

    /// Builds healthy storage on newly booted servers, and starts the load.
    fn set_up(site: &Site, rng: &mut Rng) -> Self;

    /// The steps that inject one of [`Self::FAULTS`].
    fn fault(&mut self, fault: Fault, rng: &mut Rng) -> Vec<Step>;

    /// The steps that end all faults and repair what they can. If they all succeed, the storage is healthy.
    fn recovery(&mut self, site: &Site) -> Vec<Step>;

    /// Asks Lockstep where it keeps data, and reads those places. Fails if the answers and the disks contradict each
    /// other, given that `promise` was synced before the call.
    fn survey(&mut self, site: &Site, promise: &Promise) -> anyhow::Result<Survey>;
}

impl Kind {
    pub const ALL: [Self; 3] = [Self::Volume, Self::Geo, Self::Mirror];

    pub fn procedures(self) -> Vec<&'static str> {
        fn names<S: Subject>() -> Vec<&'static str> {
            S::PROCEDURES.iter().map(|(name, _)| *name).collect()
        }
        match self {
            Self::Volume => names::<volume::Volume>(),
            Self::Geo => names::<geo::Session>(),
            Self::Mirror => names::<mirror::Mirror>(),
        }
    }

    pub fn faults(self) -> &'static [Fault] {
        match self {
            Self::Volume => volume::Volume::FAULTS,
            Self::Geo => geo::Session::FAULTS,
            Self::Mirror => mirror::Mirror::FAULTS,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Volume => "volume",
            Self::Geo => "geo",
            Self::Mirror => "mirror",
        })
    }
}
