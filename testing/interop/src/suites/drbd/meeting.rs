//! The common setup of the scenarios: two connected nodes, with or without an initial sync.

use super::table::{Maker, Party, Table};
use crate::side::Side;
use crate::tutorial::{Seat, Wish};

/// The kernel on `drbd0` and Lockstep on `drbd1`.
pub const MIXED: [Maker; 2] = [Maker::Kernel, Maker::Ours];

/// Lockstep on `drbd0` and the kernel on `drbd1`.
pub const MIXED_TURNED: [Maker; 2] = [Maker::Ours, Maker::Kernel];

/// The kernel on both nodes.
pub const KERNELS: [Maker; 2] = [Maker::Kernel, Maker::Kernel];

/// Lockstep on both nodes.
pub const OURS: [Maker; 2] = [Maker::Ours, Maker::Ours];

/// A shell command that creates metadata and brings the resource up.
pub const UP: &str = "drbdadm create-md --force r0 && drbdadm up r0";

/// Returns the node that runs the given implementation in a [`MIXED`] pair.
pub fn seat_of(maker: Maker) -> Seat {
    match maker {
        Maker::Kernel => Seat::First,
        Maker::Ours => Seat::Second,
    }
}

/// Starts two nodes with fresh metadata, and waits until they are connected and Inconsistent.
pub fn meet(table: &mut Table, makers: [Maker; 2], wish: &Wish) -> anyhow::Result<[Party; 2]> {
    let mut first = table.sit(Seat::First, makers[0], wish)?;
    let mut second = table.sit(Seat::Second, makers[1], wish)?;
    first.run(UP)?;
    second.run(UP)?;
    for side in [&mut first, &mut second] {
        side.await_state("Connected Secondary/Secondary Inconsistent/Inconsistent")?;
    }
    Ok([first, second])
}

/// Starts two nodes, promotes `primary` by force, and waits for the initial sync.
pub fn in_sync(
    table: &mut Table,
    makers: [Maker; 2],
    wish: &Wish,
    primary: Seat,
) -> anyhow::Result<[Party; 2]> {
    let mut parties = meet(table, makers, wish)?;
    parties[primary as usize].run("drbdadm primary --force r0")?;
    for side in &mut parties {
        side.await_in_sync()?;
    }
    Ok(parties)
}
