//! Schedules one volume's crawls, and executes `glusterd`'s heal commands.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_executor::block_on;
use gluster_client::Volume;
use gluster_connections::error::DaemonError;
use gluster_format::crawl::{CrawlEvent, HealOp};
use gluster_format::dict::Dict;
use gluster_repair::{BrickPosition, CrawlStats, SelfHeal};
use observe::text::count;
use observe::{Kind, Subject, condition, metric};
use parking_lot::{Condvar, Mutex};
use rustix::io::Errno;
use uuid::Uuid;

use super::graph::Graph;

/// The shortest pause between crawls. It doubles, up to `heal-timeout`, after each crawl that heals nothing.
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// How often a waiting healer checks whether a brick has connected.
const CONNECTION_POLL: Duration = Duration::from_millis(25);

/// How long a heal command waits for the connection to a brick that has just started.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of past crawls kept per brick (`AFR_STATISTICS_HISTORY_SIZE`).
const CRAWLS_MAX: usize = 50;

/// What triggers the self-heal daemon's next crawl. If several triggers are pending, the variant that is
/// declared last wins.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
enum CrawlTrigger {
    #[default]
    Timeout,
    Index,
    Full,
}

/// One volume's crawl loop and statistics. A thread of its own crawls; the RPC server calls in to trigger
/// crawls and read statistics.
pub struct Healer {
    graph: Graph,
    /// The server whose bricks are crawled; `None` for all bricks.
    server: Option<Uuid>,
    schedule: Mutex<Schedule>,
    triggered: Condvar,
    crawls: Mutex<BTreeMap<BrickPosition, History>>,
}

#[derive(Default)]
struct Schedule {
    next: CrawlTrigger,
    /// Whether crawls may start.
    is_on: bool,
    is_crawling: bool,
    has_ended: bool,
}

/// The crawl statistics of one brick.
#[derive(Default)]
struct History {
    /// The inodes without a name that the last index crawl has found.
    nameless: u64,
    /// The number of inodes healed by all finished crawls.
    healed: u64,
    /// The bytes copied by all finished crawls.
    copied_bytes: u64,
    /// The most recent finished crawls, oldest first.
    ended: Vec<CrawlEvent>,
    /// The self-heal crawl that is running on this brick, if any, and the client-side volume object that
    /// counts its progress.
    running: Option<(CrawlEvent, Arc<Volume>)>,
}

/// The current local time in ctime(3) format.
fn ctime() -> String {
    jiff::ZonedDateTime::now().strftime("%a %b %e %T %Y\n").to_string()
}

fn counted(crawl: CrawlEvent, CrawlStats { healed, split, failed, .. }: CrawlStats) -> CrawlEvent {
    CrawlEvent { healed, split, failed, ..crawl }
}

impl Healer {
    /// Starts the crawl loop, which is paused until [`Self::resume`].
    ///
    /// # Errors
    /// If its thread cannot be started.
    pub fn start(graph: Graph, server: Option<Uuid>) -> Result<Arc<Self>, DaemonError> {
        let (schedule, triggered, crawls) = Default::default();
        let healer = Arc::new(Self { graph, server, schedule, triggered, crawls });
        let running = Arc::clone(&healer);
        std::thread::Builder::new()
            .name("healer".into())
            .spawn(move || running.run())
            .map_err(DaemonError::Threads)?;
        Ok(healer)
    }

    pub fn graph(&self) -> &Graph {
        &self.graph
    }

    /// Switches to a new volfile and triggers an index crawl, since a new option such as
    /// `favorite-child-policy` may allow more heals.
    ///
    /// # Errors
    /// If the volfile is unusable.
    pub fn apply(&self, text: &str) -> Result<(), DaemonError> {
        self.graph.apply(text).map(|()| self.trigger(CrawlTrigger::Index))
    }

    /// Lets crawls start. If they were paused, one starts at once.
    pub fn resume(&self) {
        if !std::mem::replace(&mut self.schedule.lock().is_on, true) {
            self.trigger(CrawlTrigger::Index);
        }
    }

    /// Keeps further crawls from starting. Returns whether none is running either.
    pub fn pause(&self) -> bool {
        let mut schedule = self.schedule.lock();
        schedule.is_on = false;
        !schedule.is_crawling
    }

    /// Disconnects from the bricks, which interrupts any crawl, and ends the crawl loop.
    pub fn end(&self) {
        self.schedule.lock().has_ended = true;
        self.triggered.notify_all();
        self.graph.close();
    }

    fn trigger(&self, trigger: CrawlTrigger) {
        let mut schedule = self.schedule.lock();
        schedule.next = trigger.max(schedule.next);
        self.triggered.notify_all();
    }

    fn run(&self) {
        let mut pause = PAUSE_MIN;
        let mut wait = Duration::ZERO;
        let mut epoch = 0;
        while let Some((trigger, volume)) = self.wait(wait, epoch) {
            epoch = self.graph.epoch();
            let has_healed = self.crawl_all(&volume, trigger == CrawlTrigger::Full);
            self.schedule.lock().is_crawling = false;
            observe::refresh();
            let is_quiet = !has_healed && trigger == CrawlTrigger::Timeout;
            pause = if is_quiet { (pause * 2).min(SelfHeal::of(&volume).heal_timeout()) } else { PAUSE_MIN };
            // Healing a directory puts its new entries into the index.
            wait = if has_healed { Duration::ZERO } else { pause };
        }
    }

    /// Waits until a crawl is triggered, `pause` has passed or the connections differ from those of `epoch`, and
    /// records that the crawl begins. Returns `None` once the healer has ended.
    fn wait(&self, pause: Duration, epoch: u64) -> Option<(CrawlTrigger, Arc<Volume>)> {
        let until = Instant::now() + pause;
        let mut schedule = self.schedule.lock();
        while !schedule.has_ended {
            let volume = if schedule.is_on { self.graph.volume() } else { None };
            let Some(volume) = volume else {
                self.triggered.wait(&mut schedule);
                continue;
            };
            if self.graph.epoch() != epoch {
                schedule.next = schedule.next.max(CrawlTrigger::Index);
            }
            if schedule.next != CrawlTrigger::Timeout || Instant::now() >= until {
                schedule.is_crawling = true;
                return Some((std::mem::take(&mut schedule.next), volume));
            }
            self.triggered.wait_for(&mut schedule, CONNECTION_POLL);
        }
        None
    }

    /// This server's bricks whose replica sets have enough bricks connected to heal.
    fn bricks(&self, volume: &Volume) -> Vec<BrickPosition> {
        let mut bricks = block_on(SelfHeal::of(volume).bricks_of(self.server));
        bricks.retain(|brick| SelfHeal::of(volume).can_heal(*brick));
        bricks
    }

    /// Crawls all replica sets in parallel. Returns whether anything was healed.
    fn crawl_all(&self, volume: &Arc<Volume>, is_full: bool) -> bool {
        let bricks = self.bricks(volume);
        let healed =
            |set: &[BrickPosition]| set.iter().map(|brick| self.crawl(volume, *brick, is_full)).sum::<u64>();
        std::thread::scope(|scope| {
            let sets = bricks.chunk_by(|a, b| a.subvolume == b.subvolume);
            let threads: Vec<_> = sets.map(|set| scope.spawn(move || healed(set))).collect();
            threads.into_iter().filter_map(|thread| thread.join().ok()).sum::<u64>() > 0
        })
    }

    /// Crawls one brick, records the statistics, and returns the number of inodes healed.
    fn crawl(&self, volume: &Arc<Volume>, brick: BrickPosition, is_full: bool) -> u64 {
        let kind = if is_full { "FULL" } else { "INDEX" };
        let (start, crawl) =
            (Instant::now(), CrawlEvent { kind: kind.into(), start: ctime(), ..CrawlEvent::default() });
        self.crawls.lock().entry(brick).or_default().running = Some((crawl.clone(), Arc::clone(volume)));
        let BrickPosition { subvolume, replica } = brick;
        if let Err(why) = block_on(SelfHeal::of(volume).heal_brick(brick, is_full)) {
            tracing::warn!(
                volume = self.graph.name(),
                subvolume,
                member = replica,
                ?why,
                "{kind} crawl interrupted"
            );
        }
        let stats @ CrawlStats { healed, split, failed, nameless, copied_bytes } =
            SelfHeal::of(volume).heal_progress(brick);
        if stats != CrawlStats::default() {
            let took_ms = start.elapsed().as_millis();
            tracing::info!(
                volume = self.graph.name(),
                subvolume,
                member = replica,
                healed,
                split,
                failed,
                nameless,
                copied_bytes,
                took_ms,
                "{kind} crawl ended"
            );
        }
        let mut crawls = self.crawls.lock();
        let history = crawls.entry(brick).or_default();
        history.running = None;
        if !is_full {
            history.nameless = nameless;
        }
        history.healed += healed;
        history.copied_bytes += copied_bytes;
        if history.ended.len() == CRAWLS_MAX {
            history.ended.remove(0);
        }
        history.ended.push(CrawlEvent { end: Some(ctime()), ..counted(crawl, stats) });
        healed
    }

    /// Builds the self-heal daemon's part of the volume's entry in `lockstep status`, from its crawl
    /// statistics.
    pub fn report(&self) -> Subject {
        let mut total = CrawlStats::default();
        // Replicas on one server find the same files.
        let mut split_by_set = BTreeMap::new();
        let mut nameless_by_set = BTreeMap::new();
        for (brick, history) in &*self.crawls.lock() {
            let nameless = nameless_by_set.entry(brick.subvolume).or_insert(0);
            *nameless = history.nameless.max(*nameless);
            total.healed += history.healed;
            total.copied_bytes += history.copied_bytes;
            if let Some(last) = history.ended.last() {
                total.failed += last.failed;
                let split = split_by_set.entry(brick.subvolume).or_insert(0);
                *split = last.split.max(*split);
            }
        }
        total.split = split_by_set.values().sum();
        total.nameless = nameless_by_set.values().sum();
        let mut subject = Subject::new(Kind::Volume, self.graph.name(), "");
        self.graph.raise(&mut subject);
        if total.split > 0 {
            subject.raise(
                &condition::VOLUME_SPLIT_BRAIN,
                format!("the last crawl found {} in split brain", count(total.split, "file")),
            );
        }
        if total.nameless > 0 {
            subject.raise(
                &condition::VOLUME_NAMELESS_FILES,
                format!("self-heal keeps {} without a name", count(total.nameless, "file")),
            );
        }
        subject.measure(&metric::HEAL_FILES, total.healed);
        subject.measure(&metric::HEAL_COPIED_BYTES, total.copied_bytes);
        subject.measure(&metric::HEAL_SPLIT_BRAIN_FILES, total.split);
        subject.measure(&metric::HEAL_FAILED_FILES, total.failed);
        subject
    }

    fn statistics(&self) -> Dict<'static> {
        let mut output = Dict::default();
        for (brick, History { ended, running, .. }) in &*self.crawls.lock() {
            let running = running
                .iter()
                .map(|(crawl, volume)| counted(crawl.clone(), SelfHeal::of(volume).heal_progress(*brick)));
            let all: Vec<CrawlEvent> = ended.iter().cloned().chain(running).collect();
            CrawlEvent::write_all(&all, (brick.subvolume, brick.replica), &mut output);
        }
        output
    }

    /// Executes one of `glusterd`'s heal commands.
    ///
    /// # Errors
    /// If the command is unknown, or no replica set has enough bricks connected.
    pub fn execute(&self, input: &Dict<'_>) -> Result<Dict<'static>, Errno> {
        let trigger = match HealOp::of(input).ok_or(Errno::OPNOTSUPP)? {
            HealOp::Statistics => return Ok(self.statistics()),
            HealOp::Index => CrawlTrigger::Index,
            HealOp::Full => CrawlTrigger::Full,
        };
        let until = Instant::now() + CONNECT_TIMEOUT;
        while self.graph.volume().is_none_or(|volume| self.bricks(&volume).is_empty()) {
            if Instant::now() > until {
                return Err(Errno::NOTCONN);
            }
            std::thread::sleep(CONNECTION_POLL);
        }
        self.trigger(trigger);
        Ok(Dict::default())
    }
}
