//! When the daemon sweeps its bricks, and how it answers `glusterd`.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures_executor::block_on;
use gluster_client::{BrickPlace, Port, Sweep, Volume};
use gluster_format::crawl::{Crawl, HealOp};
use gluster_format::dict::Dict;
use gluster_format::management::{BrickOp, BrickOpReply};
use gluster_format::program::{self, Brick};
use gluster_format::rpc::{Call, Unserved};
use gluster_format::xdr::{Reader, Xdr};
use gluster_rpc::{Connection, Outcome, Service};
use observe::text::count;
use observe::{Kind, Subject, condition, metric};
use rustix::io::Errno;
use uuid::Uuid;

use super::held;

/// The first pause between two sweeps. It doubles, up to `heal-timeout`, whenever nothing was healed.
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// Between two attempts to reach a brick. A volume has few healers, and lacks redundancy until they are connected.
pub const RECONNECT: Duration = Duration::from_millis(100);

/// A brick that has connected is noticed within this time.
const CONNECTION_POLL: Duration = Duration::from_millis(25);

/// An order waits so long for the connection to a brick that has just been started.
const CONNECTION_PATIENCE: Duration = Duration::from_secs(2);

/// `AFR_STATISTICS_HISTORY_SIZE`: crawls that are remembered for each brick.
const CRAWLS_MAX: usize = 50;

/// Why the next sweep starts.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
enum Order {
    #[default]
    Timeout,
    Index,
    Full,
}

pub struct Healer {
    volume: Mutex<Arc<Volume>>,
    /// Whose bricks it sweeps; none for all.
    server: Option<Uuid>,
    next: Mutex<Order>,
    ordered: Condvar,
    crawls: Mutex<BTreeMap<BrickPlace, History>>,
}

#[derive(Default)]
struct History {
    /// Files healed by all crawls that have ended.
    healed: u64,
    /// What those have copied.
    copied_bytes: u64,
    /// Oldest first.
    ended: Vec<Crawl>,
    /// With the volume that knows its progress.
    running: Option<(Crawl, Arc<Volume>)>,
}

/// The local time as ctime(3) writes it.
fn ctime() -> String {
    jiff::Zoned::now().strftime("%a %b %e %T %Y\n").to_string()
}

fn counted(crawl: Crawl, Sweep { healed, split, failed, .. }: Sweep) -> Crawl {
    Crawl { healed, split, failed, ..crawl }
}

impl Healer {
    pub fn new(volume: Arc<Volume>, server: Option<Uuid>) -> Self {
        let (next, ordered, crawls) = Default::default();
        Self { volume: volume.into(), server, next, ordered, crawls }
    }

    pub fn volume(&self) -> Arc<Volume> {
        Arc::clone(&held(&self.volume))
    }

    /// The volume has other bricks or options, such as a policy that resolves split brains.
    pub fn change_volume(&self, volume: Arc<Volume>) {
        *held(&self.volume) = volume;
        self.order(Order::Index);
    }

    fn order(&self, order: Order) {
        let mut next = held(&self.next);
        *next = order.max(*next);
        self.ordered.notify_all();
    }

    /// Sweeps for ever.
    pub fn run(&self, port: &dyn Port) {
        let (mut pause, mut order) = (PAUSE_MIN, Order::Index);
        loop {
            let (epoch, volume) = (port.epoch(), self.volume());
            let has_healed = self.sweep(&volume, order == Order::Full);
            observe::refresh();
            let is_quiet = !has_healed && order == Order::Timeout;
            pause = if is_quiet { (pause * 2).min(volume.heal_timeout()) } else { PAUSE_MIN };
            // Healing a directory puts its new entries into the index.
            order = self.wait(if has_healed { Duration::ZERO } else { pause }, || port.epoch() != epoch);
        }
    }

    fn wait(&self, pause: Duration, have_connections_changed: impl Fn() -> bool) -> Order {
        let until = Instant::now() + pause;
        let mut next = held(&self.next);
        while *next == Order::Timeout && Instant::now() < until {
            if have_connections_changed() {
                return Order::Index;
            }
            next = self.ordered.wait_timeout(next, CONNECTION_POLL).unwrap_or_else(PoisonError::into_inner).0;
        }
        std::mem::take(&mut next)
    }

    /// This server's bricks that can be swept now.
    fn bricks(&self, volume: &Volume) -> Vec<BrickPlace> {
        let mut bricks = block_on(volume.bricks_of(self.server));
        bricks.retain(|brick| volume.can_heal(*brick));
        bricks
    }

    /// Sweeps all replica sets side by side; returns whether anything was healed.
    fn sweep(&self, volume: &Arc<Volume>, is_full: bool) -> bool {
        let bricks = self.bricks(volume);
        let healed =
            |set: &[BrickPlace]| set.iter().map(|brick| self.crawl(volume, *brick, is_full)).sum::<u64>();
        std::thread::scope(|scope| {
            let sets = bricks.chunk_by(|a, b| a.subvolume == b.subvolume);
            let threads: Vec<_> = sets.map(|set| scope.spawn(move || healed(set))).collect();
            threads.into_iter().filter_map(|thread| thread.join().ok()).sum::<u64>() > 0
        })
    }

    /// Returns the number of healed inodes.
    fn crawl(&self, volume: &Arc<Volume>, brick: BrickPlace, is_full: bool) -> u64 {
        let kind = if is_full { "FULL" } else { "INDEX" };
        let (start, crawl) =
            (Instant::now(), Crawl { kind: kind.into(), start: ctime(), ..Crawl::default() });
        held(&self.crawls).entry(brick).or_default().running = Some((crawl.clone(), Arc::clone(volume)));
        let BrickPlace { subvolume, member } = brick;
        if let Err(why) = block_on(volume.heal(brick, is_full)) {
            tracing::warn!(subvolume, member, ?why, "{kind} crawl interrupted");
        }
        let sweep @ Sweep { healed, split, failed, copied_bytes } = volume.heal_progress(brick);
        if sweep != Sweep::default() {
            let took_ms = start.elapsed().as_millis();
            tracing::info!(
                subvolume,
                member,
                healed,
                split,
                failed,
                copied_bytes,
                took_ms,
                "{kind} crawl ended"
            );
        }
        let mut crawls = held(&self.crawls);
        let history = crawls.entry(brick).or_default();
        history.running = None;
        history.healed += healed;
        history.copied_bytes += copied_bytes;
        if history.ended.len() == CRAWLS_MAX {
            history.ended.remove(0);
        }
        history.ended.push(Crawl { end: Some(ctime()), ..counted(crawl, sweep) });
        healed
    }

    /// What it adds to the volume in `lockstep status`.
    pub fn report(&self, name: &str) -> Subject {
        let mut total = Sweep::default();
        // Replicas on one server find the same files.
        let mut split_by_set = BTreeMap::new();
        for (brick, history) in &*held(&self.crawls) {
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
        for (brick, History { ended, running, .. }) in &*held(&self.crawls) {
            let running =
                running.iter().map(|(crawl, volume)| counted(crawl.clone(), volume.heal_progress(*brick)));
            let all: Vec<Crawl> = ended.iter().cloned().chain(running).collect();
            Crawl::write_all(&all, (brick.subvolume, brick.member), &mut output);
        }
        output
    }

    fn answer(&self, input: &Dict<'_>) -> Result<Dict<'static>, Errno> {
        let order = match HealOp::of(input).ok_or(Errno::OPNOTSUPP)? {
            HealOp::Statistics => return Ok(self.statistics()),
            HealOp::Index => Order::Index,
            HealOp::Full => Order::Full,
        };
        let until = Instant::now() + CONNECTION_PATIENCE;
        while self.bricks(&self.volume()).is_empty() {
            if Instant::now() > until {
                return Err(Errno::NOTCONN);
            }
            std::thread::sleep(CONNECTION_POLL);
        }
        self.order(order);
        Ok(Dict::default())
    }
}

impl Service for Healer {
    type Session = ();

    fn connected(&self, _: &Connection<()>) {}

    fn call(&self, _: &Arc<Connection<()>>, call: &Call<'_>, mut from: Reader<'_>) -> Outcome {
        let (number, version, procedure) = call.procedure;
        if (number, version) != program::BRICK || Brick::of(procedure) != Some(Brick::XlatorOp) {
            return Outcome::Unserved(Unserved::Procedure);
        }
        let request = match BrickOp::read(&mut from) {
            Ok(request) => request,
            Err(error) => return Outcome::Hostile(error.to_string()),
        };
        let reply = match self.answer(&Dict::deserialize(&request.input).unwrap_or_default()) {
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
