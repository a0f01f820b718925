//! The invariants that the DRBD simulation checks. A failure is reported under the name of its check.

use drbd_engine::State;
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};

use crate::drbd::image::Sector;
use crate::drbd::model::Model;
use crate::drbd::node::Node;
use crate::drbd::stamp;

/// A failed check: its name and the details.
pub type Fault = (&'static str, String);

/// Checks that each sector of a read holds the data of a write that the simulation's reference model allows
/// there. `stamps` identifies the write found in each sector, and is `None` for corrupt content.
pub fn read_is_permitted(
    model: &Model,
    since: u64,
    first_sector: u64,
    stamps: impl Iterator<Item = Option<u64>>,
) -> Result<(), Fault> {
    for (sector, found) in (first_sector..).zip(stamps) {
        if found.is_none_or(|found| !model.permits(sector, since, found)) {
            let found = found.map_or_else(|| "a mixture".to_owned(), |s| format!("stamp {s}"));
            let permitted: Vec<u64> = model.permitted(sector, since).map(|w| w.stamp).collect();
            return Err((
                "read_is_permitted",
                format!("sector {sector} holds {found}, permitted are {permitted:?}"),
            ));
        }
    }
    Ok(())
}

/// Returns for each sector in `bytes` the number of the write whose test pattern it holds, or `None` if it is
/// corrupt.
pub fn stamps(bytes: &[u8], first_sector: u64) -> impl Iterator<Item = Option<u64>> {
    (first_sector..).zip(bytes.as_chunks().0).map(|(sector, content)| stamp::of(content, sector))
}

fn data(node: &Node) -> &[Sector] {
    &node.disk.sectors()[..node.size_sectors as usize]
}

/// Checks that a simulated node's disk contains every write that, according to the reference model, no
/// injected fault was allowed to lose.
pub fn disk_holds_promises(model: &mut Model, node: &Node, index: usize) -> Result<(), Fault> {
    let now = model.now();
    read_is_permitted(model, now, 0, data(node).iter().map(Sector::stamp))
        .map_err(|(_, why)| ("disk_holds_promises", format!("node {index}: {why}")))
}

/// Checks that both disks have the same size and the same data.
pub fn disks_are_identical(a: &Node, b: &Node) -> Result<(), Fault> {
    if a.size_sectors != b.size_sectors {
        return Err(("disks_are_identical", format!("sizes {} and {}", a.size_sectors, b.size_sectors)));
    }
    let a = data(a);
    let b = data(b);
    if a == b {
        return Ok(());
    }
    let differing = a.iter().zip(b).enumerate().filter(|(_, (a, b))| a != b);
    let differing: Vec<String> =
        differing.take(8).map(|(s, (a, b))| format!("{s}: {:?}/{:?}", a.stamp(), b.stamp())).collect();
    Err(("disks_are_identical", format!("sectors differ: {}", differing.join(", "))))
}

/// Checks that an idle node holds no payloads, locks or requests.
pub fn nothing_is_kept_when_idle(node: &Node, index: usize) -> Result<(), Fault> {
    let Some(shell) = &node.driver else { return Ok(()) };
    if shell.payload_count() != 0 {
        return Err((
            "nothing_is_kept_when_idle",
            format!("node {index} keeps {} payloads", shell.payload_count()),
        ));
    }
    if let Some(what) = shell.engine.leftovers() {
        return Err(("nothing_is_kept_when_idle", format!("node {index}: {what}")));
    }
    Ok(())
}

/// Checks that two connected nodes are not both Primary.
pub fn one_primary(a: &Node, b: &Node) -> Result<(), Fault> {
    let in_connection = |n: &Node| n.is_primary() && n.connection() >= C::Connected;
    if in_connection(a) && in_connection(b) {
        return Err(("one_primary", "both are primary, and connected".to_owned()));
    }
    Ok(())
}

/// Checks that the roles, connection state and disk states are a combination that DRBD allows.
pub fn state_is_legal(s: &State) -> Result<(), Fault> {
    let wrong = |why: &str| {
        let text = format!("{why}: cs:{} ro:{}/{} ds:{}/{}", s.conn, s.role, s.peer, s.disk, s.pdsk);
        Err(("state_is_legal", text))
    };
    let connected = s.conn >= C::Connected;
    if !connected && s.peer != Role::Unknown {
        return wrong("an unconnected peer has no role");
    }
    if !connected && !(D::Inconsistent..=D::DUnknown).contains(&s.pdsk) {
        return wrong("an unconnected peer's disk is unknown or known to be old");
    }
    if connected && s.pdsk == D::DUnknown {
        return wrong("a connected peer's disk is known");
    }
    let prepares = s.conn >= C::WFBitMapT || s.conn == C::StartingSyncT;
    if connected && matches!(s.disk, D::Outdated | D::Consistent) && !prepares {
        return wrong("Outdated and Consistent end with the connection");
    }
    let source = (D::UpToDate, D::Inconsistent);
    let target = (D::Inconsistent, D::UpToDate);
    let expected = match s.conn {
        C::SyncSource | C::PausedSyncS => Some(source),
        C::SyncTarget => Some(target),
        _ => None,
    };
    if expected.is_some_and(|expected| expected != (s.disk, s.pdsk)) {
        return wrong("a resync goes from UpToDate to Inconsistent");
    }
    Ok(())
}
