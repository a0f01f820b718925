//! Checks that the bricks that stay in a set have every name of a brick that leaves.
//!
//! Changelogs record only what a brick has missed while clients were using it. They say nothing about an incomplete copy of
//! a brick's directory, or about files that were put on a brick or removed from it directly.

use std::collections::BTreeSet;
use std::io::ErrorKind::{ConnectionReset, UnexpectedEof};
use std::time::Duration;

use gluster_api::{Brick, Refusal, Volume};

use super::inspection::EXAMPLES_MAX;
use super::names::{BrickInode, Finding, Position, RelativePath, split};
use super::{Invocation, Replica, ReplicaSafety};
use crate::glusterd::peers::{PeerReply, PeerRequest};

/// A client changes one brick after the other, so a difference counts only if it outlasts these pauses.
const REREAD_PAUSES_MS: [u64; 5] = [50, 150, 400, 800, 1600];

type Name = (RelativePath, BrickInode);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Verdict {
    /// The set does not need the leaving brick's copy.
    Dispensable,
    /// A client has removed or replaced the name, and all below it, while the leaving brick was away.
    Superseded,
    Needed,
}

/// Judges the `leaving` brick's inode by what the others have under its name. A file needs `needed` bricks.
fn judge(leaving: &BrickInode, others: &[Finding], needed: usize) -> Verdict {
    let has_inode = |other: &Finding| {
        other.inode.is_some_and(|inode| {
            inode.file_type == leaving.file_type && inode.gfid.is_none_or(|gfid| Some(gfid) == leaving.gfid)
        })
    };
    let is_whole = |other: &&Finding| {
        has_inode(other)
            && (other.inode_blames || other.inode.is_some_and(|inode| inode.size >= leaving.size))
    };
    let copies = others.iter().filter(is_whole).count();
    // No client has seen a file without a gfid, so none has removed it.
    let is_superseded = leaving.gfid.is_some() && others.iter().any(|it| it.parent_blames && !has_inode(it));
    if copies >= needed {
        Verdict::Dispensable
    } else if is_superseded {
        Verdict::Superseded
    } else if copies + 1 < needed {
        // Fragments that too few bricks have are the remains of a removed file.
        Verdict::Dispensable
    } else {
        Verdict::Needed
    }
}

fn is_below(path: &[u8], directories: &BTreeSet<RelativePath>) -> bool {
    let mut ancestors = std::iter::successors(Some(path), |it| (!it.is_empty()).then(|| split(it).0));
    ancestors.any(|ancestor| directories.contains(ancestor))
}

/// Why a comparison has ended early.
enum Interruption {
    /// A server runs a release that cannot compare.
    Unsupported,
    Unanswered(String),
    /// The command's process has exited.
    Cancelled,
}

/// The comparison of one brick with the rest of its set.
struct Comparison<'a> {
    safety: &'a ReplicaSafety,
    volume: &'a Volume,
    leaving: &'a Brick,
    staying: Vec<&'a Brick>,
    /// The superseded directories that the listing may still be in.
    superseded: BTreeSet<RelativePath>,
}

impl Comparison<'_> {
    fn request(&self, brick: &Brick, request: PeerRequest) -> Result<PeerReply, Interruption> {
        match self.safety.servers.request(brick.server, request) {
            Ok(PeerReply::Refused(refusal)) => Err(Interruption::Unanswered(format!("{brick}: {refusal}"))),
            Ok(reply) => Ok(reply),
            // A server of protocol 0 closes the connection on an unknown request.
            Err(error)
                if matches!(error.kind(), UnexpectedEof | ConnectionReset)
                    && self.safety.local.pool().protocol() == 0 =>
            {
                Err(Interruption::Unsupported)
            }
            Err(error) => Err(Interruption::Unanswered(format!("{brick} does not answer ({error})"))),
        }
    }

    /// Returns one finding for each name.
    fn examine(&self, brick: &Brick, names: &[Name]) -> Result<Vec<Finding>, Interruption> {
        let mut findings = Vec::new();
        while findings.len() < names.len() {
            let request = PeerRequest::ExamineNames {
                volume: self.volume.name.clone(),
                path: brick.path.clone(),
                names: names[findings.len()..].iter().map(|(path, _)| path.clone()).collect(),
                accused: self.leaving.id.clone(),
            };
            match self.request(brick, request)? {
                PeerReply::Findings(more) if !more.is_empty() => findings.extend(more),
                _ => return Err(unexpected_reply(brick)),
            }
        }
        Ok(findings)
    }

    fn keep_needed(&mut self, mut names: Vec<Name>) -> Result<Vec<Name>, Interruption> {
        let needed = self.volume.geometry.data_bricks().unwrap_or(1);
        let mut by_name = vec![Vec::new(); names.len()];
        for brick in &self.staying {
            by_name.iter_mut().zip(self.examine(brick, &names)?).for_each(|(all, one)| all.push(one));
        }
        let mut findings = by_name.iter();
        names.retain(|(path, inode)| {
            let verdict = judge(inode, findings.next().expect("each name has findings"), needed);
            if verdict == Verdict::Superseded && inode.is_directory() {
                self.superseded.insert(path.clone());
            }
            verdict == Verdict::Needed && !is_below(path, &self.superseded)
        });
        Ok(names)
    }

    /// Returns those names of a page that the set needs the leaving brick for.
    fn check_page(&mut self, names: Vec<Name>) -> Result<Vec<Name>, Interruption> {
        let mut suspects = self.keep_needed(names)?;
        for pause_ms in REREAD_PAUSES_MS {
            if suspects.is_empty() {
                break;
            }
            threads::sleep(Duration::from_millis(pause_ms));
            suspects = self.keep_needed(suspects)?;
            // A file that has changed is in use, so a changelog blames each brick that misses the change.
            let mut present = self.examine(self.leaving, &suspects)?.into_iter();
            suspects.retain(|(_, inode)| present.next().and_then(|it| it.inode) == Some(*inode));
        }
        Ok(suspects)
    }

    /// Returns the first few names that the set needs the leaving brick for.
    fn run(mut self, invocation: Invocation) -> Result<Vec<Name>, Interruption> {
        let mut from = Position::start();
        loop {
            let volume = self.volume.name.clone();
            let path = self.leaving.path.clone();
            let PeerReply::Names(page) =
                self.request(self.leaving, PeerRequest::ListNames { volume, path, from })?
            else {
                return Err(unexpected_reply(self.leaving));
            };
            let last = page.names.last().map(|(path, _)| path.clone());
            let needed = self.check_page(page.names)?;
            // A command must not take effect long after its caller has given up.
            if self.safety.local.host.has_exited(invocation.pid) {
                return Err(Interruption::Cancelled);
            }
            if !needed.is_empty() || page.next.is_end() {
                return Ok(needed);
            }
            self.superseded.retain(|directory| last.as_ref().is_none_or(|last| last.starts_with(directory)));
            from = page.next;
        }
    }
}

fn unexpected_reply(brick: &Brick) -> Interruption {
    Interruption::Unanswered(format!("the server of {brick} has sent an unexpected reply"))
}

fn refusal(volume: &Volume, leaving: &Brick, needed: &[Name]) -> Refusal {
    let shown = |(path, _): &Name| observe::text::printable(&format!("/{}", String::from_utf8_lossy(path)));
    let examples = Vec::from_iter(needed.iter().take(EXAMPLES_MAX).map(shown)).join(", ");
    let name = &volume.name;
    let remedy = if needed.iter().any(|(_, inode)| inode.gfid.is_none()) {
        format!(
            "No client has seen some of them. On {}, mount the volume, run \"find '{}' -path '*/.glusterfs*' -prune -o \
             -printf 'MOUNT/%P\\0' | xargs -0 stat\" and 'gluster volume heal {name} full'",
            leaving.host, leaving.path
        )
    } else {
        format!("With all bricks running, run 'gluster volume heal {name} full'")
    };
    Refusal(format!(
        "{leaving} has files that are missing, shorter or different on the bricks that would stay: {examples}, and perhaps \
         more. Nothing was changed. {remedy}, and try again when 'gluster volume heal {name} statistics' shows no crawl in \
         progress. To give these files up, repeat the command with --accept-data-loss"
    ))
}

impl ReplicaSafety {
    /// Refuses if one of the `leaving` bricks has a file that its set would then lack. A brick that cannot be read, or that
    /// is not on its own disk, is not compared.
    pub(super) fn compare_files(
        &self,
        volume: &Volume,
        set: &[Brick],
        leaving: &[&Brick],
        invocation: Invocation,
    ) -> Result<(), Refusal> {
        let replicas = self.inspector.inspect(volume, set);
        let has_files = |one: &&Replica<'_>| !one.is_arbiter && one.unavailability(false).is_none();
        let (gone, staying): (Vec<&Brick>, Vec<&Brick>) =
            replicas.iter().filter(has_files).map(|one| one.brick).partition(|brick| leaving.contains(brick));
        for brick in gone {
            let comparison = Comparison {
                safety: self,
                volume,
                leaving: brick,
                staying: staying.clone(),
                superseded: BTreeSet::new(),
            };
            match comparison.run(invocation) {
                Ok(needed) if needed.is_empty() => {}
                Ok(needed) => return Err(refusal(volume, brick, &needed)),
                Err(Interruption::Unsupported) => {
                    tracing::warn!(
                        "the files of {brick} are not compared, because a server runs an earlier release"
                    );
                }
                Err(Interruption::Unanswered(reason)) => {
                    return Refusal::new(format!(
                        "The files of {brick} cannot be compared with the other bricks': {reason}. Nothing was changed. Try \
                         again, or skip the comparison with --accept-data-loss"
                    ));
                }
                Err(Interruption::Cancelled) => {
                    return Refusal::new(format!(
                        "The command was cancelled while the files of {brick} were being compared. Nothing was changed"
                    ));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::Verdict::{Dispensable, Needed, Superseded};
    use super::*;

    fn file(gfid: u128, size: u64) -> BrickInode {
        BrickInode { gfid: (gfid != 0).then(|| Uuid::from_u128(gfid)), file_type: libc::S_IFREG, size }
    }

    fn has(inode: BrickInode) -> Finding {
        Finding { inode: Some(inode), ..Finding::default() }
    }

    #[test]
    fn a_replica_needs_a_whole_copy_or_a_recorded_change() {
        let own = file(7, 9);
        let absent = Finding::default();
        let directory = BrickInode { file_type: libc::S_IFDIR, ..own };
        for (leaving, others, verdict) in [
            (own, vec![has(own)], Dispensable),
            (own, vec![absent, has(file(7, 12))], Dispensable),
            (own, vec![has(file(0, 9))], Dispensable),
            (own, vec![Finding { inode_blames: true, ..has(file(7, 2)) }], Dispensable),
            (own, vec![Finding { parent_blames: true, ..absent }], Superseded),
            (own, vec![Finding { parent_blames: true, ..has(file(8, 1)) }], Superseded),
            (own, vec![Finding { parent_blames: true, ..has(file(7, 2)) }], Needed),
            (own, vec![absent, absent], Needed),
            (own, vec![has(file(0, 4))], Needed),
            (own, vec![has(file(8, 9))], Needed),
            (own, vec![has(directory)], Needed),
            (own, vec![], Needed),
            (file(0, 9), vec![Finding { parent_blames: true, ..absent }], Needed),
            (file(0, 9), vec![has(own)], Needed),
            (file(0, 9), vec![has(file(0, 9))], Dispensable),
        ] {
            assert_eq!(judge(&leaving, &others, 1), verdict, "{leaving:?} beside {others:?}");
        }
    }

    #[test]
    fn a_fragment_is_needed_only_if_it_completes_a_file() {
        let own = file(7, 512);
        let absent = Finding::default();
        assert_eq!(judge(&own, &[has(own), has(own)], 2), Dispensable);
        assert_eq!(judge(&own, &[has(own), absent], 2), Needed);
        assert_eq!(judge(&own, &[absent, absent], 2), Dispensable);
    }

    #[test]
    fn only_whole_names_lead_below_a_directory() {
        let directories = BTreeSet::from([b"a/b".to_vec()]);
        assert!(is_below(b"a/b/c/d", &directories));
        assert!(!is_below(b"a/bc/d", &directories) && !is_below(b"a", &directories));
    }
}
