//! Decides whether a replica set can lose or gain bricks without losing an acknowledged write.

use gluster_api::Brick;

use super::Inspection;
use crate::glusterd::admission::{self, Purpose};

/// The result of asking a brick's server for the brick's heal state.
#[derive(Clone, Debug)]
pub enum Presence {
    /// The brick's server has replied with the brick's heal state.
    Inspected(Inspection),
    /// The brick's server is up but its `glusterd` is not. The brick's heal state is unknown, and it may
    /// still be serving clients.
    Unmanaged,
    /// The brick's heal state is unknown, because its server is unreachable or its disk cannot be read.
    Lost,
}

/// One brick of a replica set, with the heal state that its server reported, if any.
#[derive(Clone, Debug)]
pub struct Replica<'a> {
    pub brick: &'a Brick,
    /// The brick stores no file data.
    pub is_arbiter: bool,
    pub presence: Presence,
}

/// Why adding or removing bricks of a replica set now could lose an acknowledged write.
#[derive(Debug, Eq, PartialEq)]
pub struct Hazard {
    /// The explanation for the administrator.
    pub reason: String,
    /// Whether self-heal alone can make the change to the replica set safe, without another brick being
    /// started.
    pub may_heal: bool,
}

impl Replica<'_> {
    /// The brick's heal state, if the brick's server replied.
    pub const fn inspection(&self) -> Option<&Inspection> {
        match &self.presence {
            Presence::Inspected(inspection) => Some(inspection),
            Presence::Unmanaged | Presence::Lost => None,
        }
    }

    /// Whether the brick is known to have the volume id and no files.
    pub fn is_empty(&self) -> bool {
        self.inspection().is_some_and(|found| found.is_marked && !found.has_entries)
    }

    /// Whether the brick is known to be a new disk, which has nothing to pass for current.
    fn is_new(&self) -> bool {
        self.inspection().is_some_and(|found| {
            !found.is_marked || found.vacancy.is_some() || found.is_unfilled && !found.has_entries
        })
    }

    /// Why the brick cannot serve clients, or `None` if it can.
    pub(super) fn unavailability(&self, is_started: bool) -> Option<&'static str> {
        let is_admitted =
            |found: &Inspection| admission::check(self.brick, &found.contents(), Purpose::Replica).is_ok();
        match self.inspection() {
            None => Some("cannot be reached"),
            Some(found) if !found.is_marked => Some("has no volume id: its disk is missing or new"),
            Some(found) if found.is_unreadable => Some("cannot read its disk"),
            Some(found) if !found.is_running && !is_admitted(found) => {
                Some("is not on the disk that it last served from")
            }
            Some(found) if is_started && !found.is_running => Some("is not running"),
            Some(_) => None,
        }
    }

    /// Describes the changes that this brick lacks according to the changelogs in its replica set. Also
    /// returns whether the brick that blames it is running.
    fn missing_changes(&self, set: &[Replica<'_>]) -> Option<(String, bool)> {
        let witnesses = || set.iter().filter_map(|other| Some((other.brick, other.inspection()?)));
        let blames =
            witnesses().filter_map(|(by, found)| Some((by, found, found.pending.get(&self.brick.id)?)));
        if let Some((by, found, pending)) = blames.max_by_key(|(.., pending)| pending.count) {
            let witness = if by == self.brick { "its own changelog".to_owned() } else { by.to_string() };
            let reason = format!("lacks changes to {} according to {witness}", pending.describe());
            return Some((reason, found.is_running));
        }
        // No changelog blames a brick that was emptied by hand. A brick that clients emptied blames the
        // bricks that still have files.
        let own = self.inspection().filter(|own| own.is_marked && !own.has_entries)?;
        let (by, found) =
            witnesses().find(|(by, found)| found.has_entries && !own.pending.contains_key(&by.id))?;
        Some((format!("is empty while {by} is not"), found.is_running))
    }

    /// Why the brick cannot be the only copy, although it is up to date.
    fn damage(&self) -> Option<Hazard> {
        let files = self.inspection().filter(|own| own.damaged.count > 0)?.damaged.describe();
        let reason = format!(
            "{} has damage in {files}, which is repaired only with bitrot detection and self-heal on",
            self.brick
        );
        Some(Hazard { reason, may_heal: true })
    }

    /// Why the brick is not an up-to-date, usable copy, or `None` if it is one.
    fn defect(&self, set: &[Replica<'_>], is_started: bool) -> Option<Hazard> {
        let (reason, may_heal) = match (self.unavailability(is_started), self.missing_changes(set)) {
            (None, None) => return None,
            (None, Some(lack)) => lack,
            (Some(absence), None) => (absence.to_owned(), false),
            (Some(absence), Some((lack, _))) => (format!("{absence}, and {lack}"), false),
        };
        Some(Hazard { reason: format!("{} {reason}", self.brick), may_heal })
    }
}

/// Fails if a brick selected by `matters` is on a live server without `glusterd`, unless a majority of the
/// replica set has reported its heal state. Such a brick could hold writes that no reporting brick knows of.
fn check_witnesses(set: &[Replica<'_>], matters: impl Fn(&Brick) -> bool) -> Result<(), Hazard> {
    let witnesses = set.iter().filter_map(Replica::inspection).count();
    let unmanaged = set.iter().find(|one| matches!(one.presence, Presence::Unmanaged) && matters(one.brick));
    match unmanaged.filter(|_| 2 * witnesses <= set.len()) {
        Some(Replica { brick, .. }) => Err(Hazard {
            reason: format!(
                "{brick} cannot be checked, because its server is up and glusterd does not run there"
            ),
            may_heal: false,
        }),
        None => Ok(()),
    }
}

/// Fails if a brick that stays cannot be inspected, unless a majority of the replica set has shown its changelogs. Such a
/// brick may be the only one that knows the others to be stale. No changelog would blame a new brick that is filled
/// from the stale ones, so self-heal would never correct that copy.
fn check_absentees(set: &[Replica<'_>], leaving: &[&Brick]) -> Result<(), Hazard> {
    let witnesses = set.iter().filter(|one| one.inspection().is_some() && !one.is_new()).count();
    let absent = set.iter().find(|one| one.inspection().is_none() && !leaving.contains(&one.brick));
    match absent.filter(|_| 2 * witnesses <= set.len()) {
        Some(Replica { brick, .. }) => Err(Hazard {
            reason: format!("{brick} cannot be reached, and may know of changes that the others lack"),
            may_heal: false,
        }),
        None => Ok(()),
    }
}

/// Fails if more than half of the bricks cannot be inspected. They may have acknowledged writes of which no other knows.
fn check_no_absent_quorum(set: &[Replica<'_>]) -> Result<(), Hazard> {
    let absent =
        Vec::from_iter(set.iter().filter(|one| one.inspection().is_none()).map(|one| one.brick.to_string()));
    if 2 * absent.len() <= set.len() {
        return Ok(());
    }
    let reason =
        format!("{} cannot be reached, and may have changes that the others lack", absent.join(" and "));
    Err(Hazard { reason, may_heal: false })
}

fn combine(hazards: &[Hazard]) -> Hazard {
    let reasons: Vec<&str> = hazards.iter().map(|hazard| hazard.reason.as_str()).collect();
    Hazard { reason: reasons.join("; "), may_heal: hazards.iter().any(|hazard| hazard.may_heal) }
}

/// Checks that the bricks `leaving` can be removed from a replica set: a brick must remain that is no
/// arbiter, is in service, and is not blamed by any brick's AFR changelog.
///
/// # Errors
/// Why each remaining brick does not qualify.
pub fn check_removal(set: &[Replica<'_>], leaving: &[&Brick], is_started: bool) -> Result<(), Hazard> {
    if set.iter().all(Replica::is_empty) {
        return Ok(());
    }
    check_witnesses(set, |brick| leaving.contains(&brick))?;
    let staying = set.iter().filter(|one| !one.is_arbiter && !leaving.contains(&one.brick));
    match staying
        .map(|one| one.defect(set, is_started).or_else(|| one.damage()))
        .collect::<Option<Vec<Hazard>>>()
    {
        None => check_absentees(set, leaving).and_then(|()| check_no_absent_quorum(set)),
        Some(hazards) if hazards.is_empty() => {
            Err(Hazard { reason: "its files have no replica".into(), may_heal: false })
        }
        Some(hazards) => Err(combine(&hazards)),
    }
}

/// Allows an empty brick into a replica set only if none that stays is stale, running or not. The empty one does not know
/// what that one has missed. Together they would form a quorum that heals from the stale copy and overrules the good one.
///
/// # Errors
/// What the stale bricks lack, or the brick that may know that.
pub fn check_filling(set: &[Replica<'_>], leaving: &[&Brick]) -> Result<(), Hazard> {
    if set.iter().all(Replica::is_empty) {
        return Ok(());
    }
    let lack = |one: &Replica<'_>| {
        let (lack, has_source) = one.missing_changes(set)?;
        let absence = one.unavailability(true);
        let reason = absence.map_or_else(|| lack.clone(), |absence| format!("{absence}, and {lack}"));
        Some(Hazard { reason: format!("{} {reason}", one.brick), may_heal: has_source && absence.is_none() })
    };
    // Files that were on a brick before `volume create` reach the others only by a lookup, which needs a quorum.
    let has_nothing_to_heal = set
        .iter()
        .filter_map(Replica::inspection)
        .all(|found| found.pending.is_empty() && (!found.has_entries || found.has_only_unknown_entries));
    if has_nothing_to_heal {
        return check_absentees(set, leaving);
    }
    let staying = set.iter().filter(|one| !leaving.contains(&one.brick) && !one.is_new());
    let hazards: Vec<Hazard> = staying.filter_map(lack).collect();
    if hazards.is_empty() { check_absentees(set, leaving) } else { Err(combine(&hazards)) }
}

/// Allows new replicas if at least one brick is in service, all such bricks are up to date, and they
/// [may be filled](check_filling).
///
/// # Errors
/// The defects of the existing bricks.
pub fn check_growth(set: &[Replica<'_>], is_started: bool) -> Result<(), Hazard> {
    if set.iter().all(Replica::is_empty) {
        return Ok(());
    }
    check_witnesses(set, |_| true)?;
    let is_any_serving = set.iter().any(|one| one.unavailability(is_started).is_none());
    let judged = set.iter().filter(|one| !is_any_serving || one.unavailability(is_started).is_none());
    let hazards: Vec<Hazard> = judged.filter_map(|one| one.defect(set, is_started)).collect();
    if hazards.is_empty() { check_filling(set, &[]) } else { Err(combine(&hazards)) }
}

#[cfg(test)]
mod tests {
    use super::super::inspection::PendingHeals;
    use super::*;
    use crate::glusterd::admission::{Contents, Origin};

    fn bricks() -> [Brick; 3] {
        ["a", "b", "c"].map(|name| Brick {
            server: uuid::Uuid::nil(),
            host: name.into(),
            path: "/b".into(),
            id: name.into(),
            logical_volume: None,
        })
    }

    /// Test data: the heal state of a running brick that has files and blames the given bricks.
    fn up(blamed: &[&str]) -> Inspection {
        let pending = |id: &&str| ((*id).to_owned(), PendingHeals { count: 2, examples: vec!["/f".into()] });
        let pending = blamed.iter().map(pending).collect();
        Inspection { is_running: true, is_marked: true, has_entries: true, pending, ..Inspection::default() }
    }

    fn stopped(blamed: &[&str]) -> Inspection {
        Inspection { is_running: false, ..up(blamed) }
    }

    fn set<'a>(bricks: &'a [Brick], found: &[Option<Inspection>], has_arbiter: bool) -> Vec<Replica<'a>> {
        let replica = |(brick, found): (&'a Brick, &Option<Inspection>)| Replica {
            brick,
            is_arbiter: has_arbiter && brick.id == "c",
            presence: found.clone().map_or(Presence::Lost, Presence::Inspected),
        };
        bricks.iter().zip(found).map(replica).collect()
    }

    /// A test helper: why the first brick of a started volume cannot be removed when its replica set has
    /// these heal states, or `None` if it can.
    fn first_leaves(found: &[Option<Inspection>], has_arbiter: bool) -> Option<String> {
        let bricks = bricks();
        check_removal(&set(&bricks, found, has_arbiter), &[&bricks[0]], true)
            .err()
            .map(|hazard| hazard.reason)
    }

    #[test]
    fn a_brick_leaves_while_a_current_one_stays() {
        assert_eq!(first_leaves(&[Some(up(&[])), Some(up(&[]))], false), None);
        assert_eq!(first_leaves(&[None, Some(up(&["a"]))], false), None, "a dead one");
        assert_eq!(first_leaves(&[Some(Inspection::default()), Some(up(&["a"]))], false), None, "a new disk");
        assert_eq!(first_leaves(&[Some(up(&["b"])), None, Some(up(&["b"]))], false), None);
    }

    #[test]
    fn files_that_no_client_has_seen_make_no_empty_replica_stale() {
        let bricks = bricks();
        let empty = Inspection { has_entries: false, ..up(&[]) };
        for has_only_unknown_entries in [true, false] {
            let filled = Inspection { has_only_unknown_entries, ..up(&[]) };
            let found = [Some(empty.clone()), Some(empty.clone()), Some(filled)];
            let outcome = check_filling(&set(&bricks, &found, false), &[&bricks[0]]);
            assert_eq!(outcome.is_ok(), has_only_unknown_entries, "{outcome:?}");
        }
    }

    #[test]
    fn the_only_current_copy_stays() {
        let lacks = "b:/b lacks changes to 2 files (/f, ...) according to";
        assert_eq!(
            first_leaves(&[Some(stopped(&["b"])), Some(up(&[]))], false),
            Some(format!("{lacks} a:/b"))
        );
        assert_eq!(
            first_leaves(&[None, Some(up(&[])), Some(up(&["b"]))], true),
            Some(format!("{lacks} c:/b"))
        );
        assert_eq!(
            first_leaves(&[None, Some(up(&["b"]))], false),
            Some(format!("{lacks} its own changelog")),
            "half healed"
        );
        assert!(first_leaves(&[Some(up(&["b"])), Some(up(&["a"]))], false).is_some(), "a split brain");
        let beside_an_arbiter = first_leaves(&[Some(up(&[])), None, Some(up(&[]))], true);
        assert_eq!(beside_an_arbiter.as_deref(), Some("b:/b cannot be reached"));
        let rotten =
            Inspection { damaged: PendingHeals { count: 1, examples: vec!["/f".into()] }, ..up(&[]) };
        assert_eq!(
            first_leaves(&[Some(up(&[])), Some(rotten)], false).as_deref(),
            Some(
                "b:/b has damage in 1 file (/f), which is repaired only with bitrot detection and self-heal on"
            )
        );
        let wiped = Inspection { has_entries: false, ..up(&[]) };
        assert_eq!(
            first_leaves(&[Some(up(&[])), Some(wiped)], false).as_deref(),
            Some("b:/b is empty while a:/b is not")
        );
        assert_eq!(first_leaves(&[Some(up(&[]))], false).as_deref(), Some("its files have no replica"));
    }

    #[test]
    fn a_stopped_brick_counts_only_in_a_stopped_volume() {
        let bricks = bricks();
        let set = set(&bricks, &[Some(stopped(&[])), Some(stopped(&[]))], false);
        assert_eq!(check_removal(&set, &[&bricks[0]], false), Ok(()));
        check_removal(&set, &[&bricks[0]], true).expect_err("clients could not use what stays");
    }

    #[test]
    fn a_replaced_disk_is_no_current_copy() {
        let bricks = bricks();
        let contents = Some(Contents { origin: Origin::Superseded, has_entries: true, root_range: None });
        let set = set(&bricks, &[Some(stopped(&[])), Some(Inspection { contents, ..stopped(&[]) })], false);
        check_removal(&set, &[&bricks[0]], false).expect_err("no changelog blames the disk that stays");
        assert_eq!(check_removal(&set, &[&bricks[1]], false), Ok(()));
    }

    #[test]
    fn a_brick_without_glusterd_needs_a_majority_of_witnesses() {
        let bricks = bricks();
        let mut set = set(&bricks, &[None, Some(up(&[])), Some(up(&[]))], false);
        set[0].presence = Presence::Unmanaged;
        assert_eq!(check_removal(&set, &[&bricks[0]], true), Ok(()));
        check_removal(&set[..2], &[&bricks[0]], true).expect_err("only that brick would know");
    }

    #[test]
    fn no_brick_is_filled_while_only_an_absent_one_knows_who_is_current() {
        let absent = Some("c:/b cannot be reached, and may know of changes that the others lack");
        for has_arbiter in [false, true] {
            for leaving in [None, Some(Inspection::default())] {
                assert_eq!(first_leaves(&[leaving, Some(up(&[])), None], has_arbiter).as_deref(), absent);
            }
            assert_eq!(first_leaves(&[Some(up(&[])), Some(up(&[])), None], has_arbiter), None, "a majority");
        }
        let new_disk = || Some(Inspection::default());
        assert_eq!(
            first_leaves(&[new_disk(), Some(up(&[])), new_disk()], false),
            None,
            "no other copy is left"
        );
    }

    #[test]
    fn an_absent_majority_does_not_leave() {
        let bricks = bricks();
        let leave = |found: &[Option<Inspection>]| {
            check_removal(&set(&bricks, found, false), &[&bricks[0], &bricks[1]], true)
        };
        leave(&[None, None, Some(up(&[]))]).expect_err("they were a quorum without the third");
        assert_eq!(leave(&[None, Some(up(&[])), Some(up(&[]))]), Ok(()));
    }

    #[test]
    fn no_empty_brick_joins_beside_a_stale_one() {
        let bricks = bricks();
        let fills =
            |found: &[Option<Inspection>]| check_filling(&set(&bricks, found, false), &[&bricks[0]]).is_ok();
        let new_disk = || Some(Inspection::default());
        for stale in [Some(up(&[])), Some(stopped(&[])), None] {
            assert!(!fills(&[Some(up(&["b"])), stale.clone(), Some(up(&["b"]))]));
            assert!(!fills(&[new_disk(), stale, Some(up(&["b"]))]));
        }
        assert!(!fills(&[new_disk(), Some(up(&[])), None]), "only the absent brick would know");
        assert!(fills(&[Some(up(&[])), None, Some(up(&[]))]), "the absent brick has missed nothing");
        assert!(fills(&[None, Some(up(&["a"])), Some(up(&["a"]))]), "the stale brick is the one that leaves");
        assert!(fills(&[new_disk(), new_disk(), Some(up(&["a", "b"]))]));
    }

    #[test]
    fn a_set_grows_only_from_current_bricks() {
        let bricks = bricks();
        let grows = |found: &[Option<Inspection>]| check_growth(&set(&bricks, found, false), true).is_ok();
        assert!(grows(&[Some(up(&[])), Some(up(&[]))]) && grows(&[None, Some(up(&[])), Some(up(&[]))]));
        assert!(!grows(&[Some(stopped(&[])), Some(up(&["a"]))]), "the stopped brick could fill the new one");
        assert!(!grows(&[None, Some(up(&["a"]))]), "only the absent brick knows what the other lacks");
        assert!(
            !grows(&[Some(up(&["b"])), Some(up(&[]))]) && !grows(&[Some(stopped(&["b"])), Some(up(&[]))])
        );
        assert!(!grows(&[Some(stopped(&[]))]));
        let rotten = Inspection { damaged: PendingHeals { count: 1, examples: Vec::new() }, ..up(&[]) };
        assert!(grows(&[Some(up(&[])), Some(rotten)]), "no copy is lost");
    }
}
