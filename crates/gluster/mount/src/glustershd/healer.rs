//! Schedules the self-heal daemon's crawls, and serves `glusterd`'s heal commands.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures_executor::block_on;
use gluster_client::{BrickPosition, CrawlStats, Transport, Volume};
use gluster_format::crawl::{CrawlEvent, HealOp};
use gluster_format::dict::Dict;
use gluster_format::management::{BrickOp, BrickOpReply};
use gluster_format::program::{self, Brick};
use gluster_format::rpc::{AcceptError, Call};
use gluster_format::xdr::{Reader, Xdr};
use gluster_rpc::{Connection, Outcome, Service};
use observe::text::count;
use observe::{Kind, Subject, condition, metric};
use rustix::io::Errno;
use uuid::Uuid;

use crate::sync::locked;

/// The shortest pause between crawls. It doubles, up to `heal-timeout`, after each crawl that heals nothing.
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// The delay between attempts to reconnect to a brick. It is short because a volume has few healers, and
/// lacks redundancy until they connect.
pub const RECONNECT_DELAY: Duration = Duration::from_millis(100);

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

/// The self-heal daemon's crawl loop and statistics. [`Self::run`] crawls; the RPC server calls in to trigger
/// crawls and read statistics.
pub struct Healer {
    volume: Mutex<Arc<Volume>>,
    /// The server whose bricks are crawled; `None` for all bricks.
    server: Option<Uuid>,
    next: Mutex<CrawlTrigger>,
    triggered: Condvar,
    crawls: Mutex<BTreeMap<BrickPosition, History>>,
}

/// The crawl statistics of one brick.
#[derive(Default)]
struct History {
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
    jiff::Zoned::now().strftime("%a %b %e %T %Y\n").to_string()
}

fn counted(crawl: CrawlEvent, CrawlStats { healed, split, failed, .. }: CrawlStats) -> CrawlEvent {
    CrawlEvent { healed, split, failed, ..crawl }
}

impl Healer {
    pub fn new(volume: Arc<Volume>, server: Option<Uuid>) -> Self {
        let (next, triggered, crawls) = Default::default();
        Self { volume: volume.into(), server, next, triggered, crawls }
    }

    pub fn volume(&self) -> Arc<Volume> {
        Arc::clone(&locked(&self.volume))
    }

    /// Switches to a new graph and triggers an index crawl, since a new option such as
    /// `favorite-child-policy` may allow more heals.
    pub fn change_volume(&self, volume: Arc<Volume>) {
        *locked(&self.volume) = volume;
        self.trigger(CrawlTrigger::Index);
    }

    fn trigger(&self, trigger: CrawlTrigger) {
        let mut next = locked(&self.next);
        *next = trigger.max(*next);
        self.triggered.notify_all();
    }

    /// Runs the crawl loop. Never returns.
    pub fn run(&self, transport: &dyn Transport) {
        let (mut pause, mut trigger) = (PAUSE_MIN, CrawlTrigger::Index);
        loop {
            let (epoch, volume) = (transport.epoch(), self.volume());
            let has_healed = self.crawl_all(&volume, trigger == CrawlTrigger::Full);
            observe::refresh();
            let is_quiet = !has_healed && trigger == CrawlTrigger::Timeout;
            pause = if is_quiet { (pause * 2).min(volume.heal_timeout()) } else { PAUSE_MIN };
            // Healing a directory puts its new entries into the index.
            trigger =
                self.wait(if has_healed { Duration::ZERO } else { pause }, || transport.epoch() != epoch);
        }
    }

    fn wait(&self, pause: Duration, have_connections_changed: impl Fn() -> bool) -> CrawlTrigger {
        let until = Instant::now() + pause;
        let mut next = locked(&self.next);
        while *next == CrawlTrigger::Timeout && Instant::now() < until {
            if have_connections_changed() {
                return CrawlTrigger::Index;
            }
            next =
                self.triggered.wait_timeout(next, CONNECTION_POLL).unwrap_or_else(PoisonError::into_inner).0;
        }
        std::mem::take(&mut next)
    }

    /// This server's bricks whose replica sets have enough bricks connected to heal.
    fn bricks(&self, volume: &Volume) -> Vec<BrickPosition> {
        let mut bricks = block_on(volume.bricks_of(self.server));
        bricks.retain(|brick| volume.can_heal(*brick));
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
        locked(&self.crawls).entry(brick).or_default().running = Some((crawl.clone(), Arc::clone(volume)));
        let BrickPosition { subvolume, replica } = brick;
        if let Err(why) = block_on(volume.heal(brick, is_full)) {
            tracing::warn!(subvolume, member = replica, ?why, "{kind} crawl interrupted");
        }
        let stats @ CrawlStats { healed, split, failed, copied_bytes } = volume.heal_progress(brick);
        if stats != CrawlStats::default() {
            let took_ms = start.elapsed().as_millis();
            tracing::info!(
                subvolume,
                member = replica,
                healed,
                split,
                failed,
                copied_bytes,
                took_ms,
                "{kind} crawl ended"
            );
        }
        let mut crawls = locked(&self.crawls);
        let history = crawls.entry(brick).or_default();
        history.running = None;
        history.healed += healed;
        history.copied_bytes += copied_bytes;
        if history.ended.len() == CRAWLS_MAX {
            history.ended.remove(0);
        }
        history.ended.push(CrawlEvent { end: Some(ctime()), ..counted(crawl, stats) });
        healed
    }

    /// Builds the self-heal daemon's part of the entry for volume `name` in `lockstep status`, from its crawl
    /// statistics.
    pub fn report(&self, name: &str) -> Subject {
        let mut total = CrawlStats::default();
        // Replicas on one server find the same files.
        let mut split_by_set = BTreeMap::new();
        for (brick, history) in &*locked(&self.crawls) {
            total.healed += history.healed;
            total.copied_bytes += history.copied_bytes;
            if let Some(last) = history.ended.last() {
                total.failed += last.failed;
                let split = split_by_set.entry(brick.subvolume).or_insert(0);
                *split = last.split.max(*split);
            }
        }
        total.split = split_by_set.values().sum();
        let mut subject = Subject::new(Kind::Volume, name, "");
        if total.split > 0 {
            subject.raise(
                &condition::VOLUME_SPLIT_BRAIN,
                format!("the last crawl found {} in split brain", count(total.split, "file")),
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
        for (brick, History { ended, running, .. }) in &*locked(&self.crawls) {
            let running =
                running.iter().map(|(crawl, volume)| counted(crawl.clone(), volume.heal_progress(*brick)));
            let all: Vec<CrawlEvent> = ended.iter().cloned().chain(running).collect();
            CrawlEvent::write_all(&all, (brick.subvolume, brick.replica), &mut output);
        }
        output
    }

    fn execute(&self, input: &Dict<'_>) -> Result<Dict<'static>, Errno> {
        let trigger = match HealOp::of(input).ok_or(Errno::OPNOTSUPP)? {
            HealOp::Statistics => return Ok(self.statistics()),
            HealOp::Index => CrawlTrigger::Index,
            HealOp::Full => CrawlTrigger::Full,
        };
        let until = Instant::now() + CONNECT_TIMEOUT;
        while self.bricks(&self.volume()).is_empty() {
            if Instant::now() > until {
                return Err(Errno::NOTCONN);
            }
            std::thread::sleep(CONNECTION_POLL);
        }
        self.trigger(trigger);
        Ok(Dict::default())
    }
}

impl Service for Healer {
    type Session = ();

    fn connected(&self, _: &Connection<()>) {}

    fn call(&self, _: &Arc<Connection<()>>, call: &Call<'_>, mut from: Reader<'_>) -> Outcome {
        let (number, version, procedure) = call.procedure;
        if (number, version) != program::BRICK || Brick::of(procedure) != Some(Brick::XlatorOp) {
            return Outcome::Rejected(AcceptError::Procedure);
        }
        let request = match BrickOp::read(&mut from) {
            Ok(request) => request,
            Err(error) => return Outcome::ProtocolViolation(error.to_string()),
        };
        let reply = match self.execute(&Dict::deserialize(&request.input).unwrap_or_default()) {
            Ok(output) => BrickOpReply { output: output.serialize().into(), ..BrickOpReply::default() },
            Err(errno) => BrickOpReply {
                result: -1,
                errno: errno.raw_os_error(),
                error: errno.to_string().into_bytes().into(),
                ..BrickOpReply::default()
            },
        };
        let mut results = Vec::new();
        reply.write(&mut results);
        Outcome::Reply(results, Vec::new())
    }

    fn disconnected(&self, _: &Connection<()>) {}
}
