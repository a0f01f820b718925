//! The passes of a rebalance over the directory tree.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::StreamExt;
use gluster_client::Volume;
use gluster_client::rebalance::{Candidate, CopyControl, LAYOUT_GRACE, Outcome, allocated_bytes};
use gluster_format::Gfid;
use gluster_format::brick::INTERNAL_TRASH_GFID;
use gluster_format::iatt::Iatt;
use gluster_sets::errno::{ensure, optional};
use gluster_sets::layout::{Layout, MIGRATING, UNCOMMITTED};
use gluster_sets::operation::ListedEntry;
use gluster_sets::{Errno, Inode, Result};

use super::listing::{self, Subdirectories};
use super::{RebalancePlan, RebalanceProgress};

/// The most passes that migrate files. Later passes retry failures, and catch files that were renamed into
/// directories already visited.
const PASSES_MAX: u32 = 4;
/// The fixed cost of migrating a file, as an equivalent number of bytes, for the time estimate.
const FILE_WORK_BYTES: u64 = 1 << 20;

#[derive(Clone, Copy, Eq, PartialEq)]
enum Pass {
    Layouts,
    Files { is_first: bool },
}

#[derive(Default)]
struct PassStats {
    work: u64,
    /// The number of files found on decommissioned subvolumes.
    leaving: usize,
    failures: u64,
}

struct Crawl<'a> {
    volume: &'a Volume,
    plan: &'a RebalancePlan,
    progress: &'a RebalanceProgress,
    pass: Pass,
    tally: PassStats,
    /// The current directory holds the old copies of migrated files. Moving those would double the work.
    is_in_internal_trash: bool,
}

impl RebalancePlan {
    /// Runs a rebalance to completion. If the volfile has `decommissioned-bricks`, it drains those
    /// subvolumes. Files that cannot be migrated are logged, counted in `progress`, and stay usable.
    /// Fails with ENOTCONN if a brick is offline; call it again later to resume. EINTR if it was stopped.
    pub async fn run(&self, volume: &Volume, progress: &RebalanceProgress) -> Result<()> {
        let plan = self;
        let pass = Pass::Layouts;
        let tally = PassStats::default();
        let mut crawl = Crawl { volume, plan, progress, pass, tally, is_in_internal_trash: false };
        crawl.check()?;
        volume.begin_rebalance(plan.commit_hash).await?;
        let work = crawl.run(Pass::Layouts).await?.work;
        progress.work_done.store(0, Relaxed);
        progress.work_total.store(work, Relaxed);
        if plan.moves_data {
            for number in 0..PASSES_MAX {
                let _ = volume.transport().sleep(LAYOUT_GRACE).await;
                let tally = crawl.run(Pass::Files { is_first: number == 0 }).await?;
                if tally.failures == 0 && tally.leaving == 0 {
                    break;
                }
                // A name in the anonymous inode directory counts as a hard link, and prevents the file's
                // migration.
                let sets = plan.subvolumes.iter().filter_map(|at| volume.subvolumes().get(*at)?.replicas());
                if tally.failures > 0 {
                    for subvolume in sets {
                        for member in 0..subvolume.replica_count() {
                            subvolume.clean_anonymous_dir(member, true).await?;
                        }
                    }
                }
            }
        }
        Ok(())
    }
}

impl Crawl<'_> {
    fn check(&self) -> Result<()> {
        ensure(!self.progress.stop.load(Relaxed), Errno::INTR)?;
        let is_offline = self.volume.subvolumes().iter().any(|subvolume| subvolume.has_member_down());
        if is_offline { Err(Errno::NOTCONN) } else { Ok(()) }
    }

    fn fail(&mut self, (parent, name): (Gfid, Option<&[u8]>), reason: &str) {
        let path = self.volume.path(parent, name);
        tracing::warn!(path = %String::from_utf8_lossy(&path), reason, "rebalance failed");
        self.tally.failures += 1;
        self.progress.failures.fetch_max(self.tally.failures, Relaxed);
    }

    /// Walks the volume's directory tree once, to fix layouts or to migrate files. The walk is depth first,
    /// so memory grows with the subdirectories along one path, not with the number of files.
    async fn run(&mut self, pass: Pass) -> Result<PassStats> {
        self.pass = pass;
        self.is_in_internal_trash = false;
        let root = self.volume.visit_root().await?;
        let mut stack = vec![(self.visit(&root).await?, root)];
        while let Some((children, parent)) = stack.last_mut() {
            let Some((name, gfid)) = children.pop_first() else {
                stack.pop();
                continue;
            };
            let above = Arc::clone(parent);
            let parent = parent.gfid;
            self.is_in_internal_trash =
                gfid == INTERNAL_TRASH_GFID || stack.iter().any(|(_, it)| it.gfid == INTERNAL_TRASH_GFID);
            let visit = async {
                let directory = self.volume.visit_subdirectory(&above, &name, gfid).await?;
                Ok((self.visit(&directory).await?, directory))
            };
            let visited = optional(visit.await);
            self.check()?;
            match visited {
                Ok(level) => stack.extend(level),
                Err(errno) => self.fail((parent, Some(&name)), &format!("{errno:?}")),
            }
        }
        self.progress.failures.store(self.tally.failures, Relaxed);
        Ok(std::mem::take(&mut self.tally))
    }

    /// Fixes a directory's layout and processes its files. Returns its subdirectories.
    async fn visit(&mut self, directory: &Arc<Inode>) -> Result<Subdirectories> {
        let volume = self.volume;
        let plan = self.plan;
        let mark = if plan.moves_data { MIGRATING } else { UNCOMMITTED };
        let layout = volume.fix_layout(directory.gfid, mark, plan.commit_hash).await?;
        let mut children = Subdirectories::new();
        for (at, subvolume) in volume.subvolumes().iter().enumerate() {
            let is_own = plan.moves_data && plan.subvolumes.contains(&at);
            // The layout pass has created every directory on every subvolume.
            if self.pass != Pass::Layouts && !is_own {
                continue;
            }
            if !plan.moves_data && subvolume.can_list_bare() {
                listing::add_subdirectories(subvolume, directory, &mut children).await?;
                self.check()?;
                continue;
            }
            let is_committed = layout.ranges[at].is_some_and(|part| part.commit == plan.commit_hash);
            let has_work = is_own && (!is_committed || volume.is_decommissioned(at));
            let failures = self.tally.failures;
            if has_work && self.pass != Pass::Layouts {
                // A file that the listing misses would be left where no lookup searches once the layout is committed.
                Box::pin(subvolume.healer().heal_unmarked_names(directory.gfid)).await?;
            }
            let visit_batch = async |entries: Vec<ListedEntry>| {
                let (directories, files): (Vec<_>, Vec<_>) =
                    entries.into_iter().partition(ListedEntry::is_directory);
                children.extend(directories.into_iter().map(|entry| (entry.name, entry.attributes.gfid)));
                if has_work {
                    self.process_files(directory.gfid, &layout, at, &files).await?;
                }
                self.check()
            };
            listing::for_each_batch(subvolume, directory, false, visit_batch).await?;
            if has_work && self.pass != Pass::Layouts && self.tally.failures == failures {
                volume.hand_over(directory.gfid, &layout, at).await?;
                self.set_commit(directory.gfid, &layout, at, plan.commit_hash).await?;
            }
        }
        // A brick at the root of an ext4 file system has this directory. Without a gfid it is not part of the
        // volume.
        children.remove(&(b"lost+found".to_vec(), Gfid::default()));
        Ok(children)
    }

    /// Sets the commit hash of a directory's hash range on subvolume `at`. `crawled` is the layout that the
    /// rebalance worked with; if a client has changed the ranges since, the range is marked uncommitted
    /// instead.
    async fn set_commit(&self, gfid: Gfid, crawled: &Layout, at: usize, commit: u32) -> Result<()> {
        let update = |old: &Layout| {
            let mut new = old.clone();
            if let Some(part) = new.ranges[at].as_mut() {
                part.commit = if old.has_ranges_of(crawled) { commit } else { UNCOMMITTED };
            }
            new
        };
        self.volume.update_layout(gfid, update).await.map(drop)
    }

    async fn process_files<'e>(
        &mut self,
        parent: Gfid,
        layout: &Layout,
        at: usize,
        files: &'e [ListedEntry],
    ) -> Result<()> {
        let volume = self.volume;
        let plan = self.plan;
        let progress = self.progress;
        let is_leaving = volume.is_decommissioned(at);
        let may_move = is_leaving || !self.is_in_internal_trash;
        let moves = |file: &ListedEntry| {
            may_move && !file.is_link_file() && layout.hashed_subvolume(&file.name) != Some(at)
        };
        let Pass::Files { is_first } = self.pass else {
            self.tally.work +=
                files.iter().filter(|file| moves(file)).map(|file| work(&file.attributes)).sum::<u64>();
            return Ok(());
        };
        self.tally.leaving += files.iter().filter(|file| is_leaving && moves(file)).count();
        if !layout.is_migrating() && files.iter().any(moves) {
            self.set_commit(parent, layout, at, MIGRATING).await?;
            let _ = volume.transport().sleep(LAYOUT_GRACE).await;
        }
        let is_forced = plan.is_forced;
        let control = CopyControl { stop: &progress.stop, copied_bytes: &progress.work_done };
        let handle = |entry: &'e ListedEntry| async move {
            let name = &*entry.name;
            let gfid = entry.attributes.gfid;
            let is_in_migration = entry.is_in_migration();
            let file =
                Candidate { volume, is_forced, control, parent, layout, at, name, gfid, is_in_migration };
            (entry, file.process(moves(entry)).await)
        };
        let mut outcomes =
            futures_util::stream::iter(files).map(handle).buffer_unordered(plan.parallelism.max(1));
        while let Some((file, outcome)) = outcomes.next().await {
            if outcome.is_err() && self.check().is_err() {
                continue;
            }
            progress.scanned.fetch_add((is_first && !file.is_link_file()).into(), Relaxed);
            progress.work_done.fetch_add(if moves(file) { FILE_WORK_BYTES } else { 0 }, Relaxed);
            match outcome {
                Ok(Outcome::Settled) => {}
                Ok(Outcome::Moved { bytes }) => {
                    progress.files.fetch_add(1, Relaxed);
                    progress.bytes.fetch_add(bytes, Relaxed);
                }
                Ok(Outcome::Skipped(reason)) if is_leaving => {
                    self.fail((parent, Some(&file.name)), &reason.to_string())
                }
                Ok(Outcome::Skipped(reason)) => {
                    let path = volume.path(parent, Some(&file.name));
                    tracing::info!(path = %String::from_utf8_lossy(&path), reason = reason.to_string(), "skipped");
                    progress.skipped.fetch_add(is_first.into(), Relaxed);
                    progress.work_done.fetch_add(work(&file.attributes) - FILE_WORK_BYTES, Relaxed);
                }
                Err(Errno::EXIST) => {
                    self.fail((parent, Some(&file.name)), "two subvolumes have different files of this name")
                }
                Err(errno) => self.fail((parent, Some(&file.name)), &format!("{errno:?}")),
            }
        }
        Ok(())
    }
}

fn work(file: &Iatt) -> u64 {
    allocated_bytes(file) + FILE_WORK_BYTES
}
