//! The kinds of storage that are drilled, and what a drill needs from each.

use std::collections::BTreeMap;

use fastrand::Rng;
use fixtures::Site;
use procedures::{Fault, Kind};

use super::promise::{Promise, WholeCopy};
use super::step::Step;
use super::{geo, mirror, volume};

/// Returns the steps of a procedure for the present state of `S`, or none if the procedure does not apply.
pub type Procedure<S> = fn(&mut S, &Site, &mut Rng) -> Vec<Step>;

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
    /// The procedures of the manual, by name.
    const PROCEDURES: &'static [(&'static str, Self::Procedure)];
    const FAULTS: &'static [Fault];

    type Procedure: Copy;

    /// Builds healthy storage on newly booted servers, and starts the load.
    fn set_up(site: &Site, rng: &mut Rng) -> Self;

    /// The steps of a row of [`Self::PROCEDURES`].
    fn plan(&mut self, procedure: (&str, Self::Procedure), site: &Site, rng: &mut Rng) -> Vec<Step>;

    /// The steps that inject one of [`Self::FAULTS`]. Every server stays reachable for the drill itself, so that its
    /// disks can be read.
    fn fault(&mut self, fault: Fault, rng: &mut Rng) -> Vec<Step>;

    /// The steps that end all faults and repair what they can. If they all succeed, the storage is healthy.
    fn recovery(&mut self, site: &Site) -> Vec<Step>;

    /// Asks Lockstep where it keeps data, and reads those places. Fails if the answers and the disks contradict each
    /// other, given that `promise` was synced before the call.
    fn survey(&mut self, site: &Site, promise: &Promise) -> anyhow::Result<Survey>;
}

/// The names of the procedures, and the faults, of a kind of storage.
pub fn repertoire(kind: Kind) -> (Vec<&'static str>, &'static [Fault]) {
    fn of<S: Subject>() -> (Vec<&'static str>, &'static [Fault]) {
        (S::PROCEDURES.iter().map(|(name, _)| *name).collect(), S::FAULTS)
    }
    match kind {
        Kind::Volume => of::<volume::Volume>(),
        Kind::Geo => of::<geo::Session>(),
        Kind::Mirror => of::<mirror::Mirror>(),
    }
}
