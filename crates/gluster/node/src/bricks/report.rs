//! The conditions and metrics that bricks contribute to their volumes in `lockstep status`.

use std::sync::Arc;
use std::time::Duration;

use gluster_api::snapshot::is_snapshot_volume_name;
use gluster_brick::Brick;
use gluster_format::Gfid;
use gluster_rpc::Server;
use observe::text::count;
use observe::{Kind, Program, Registration, Subject, condition, metric};
use uuid::Uuid;

use super::{BrickService, BrickSlot};

/// How often bricks are sampled, which bounds the delay of events for pending heals and low space.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// Bounds the time and memory spent on counting the heal index.
const PENDING_HEALS_MAX: usize = 100_000;

/// How many damaged files the condition names.
const NAMED_MAX: usize = 5;

impl BrickService {
    /// Registers the daemon with `lockstep status`, under the name of its first brick.
    pub fn register_observer(server: &Arc<Server<Self>>, host: String) -> Registration {
        let first = server.service.bricks.iter().find_map(BrickSlot::brick);
        let instance = first
            .map(|brick| format!("{}:{}", brick.volume(), brick.root_path().display()))
            .unwrap_or_default();
        let server = Arc::downgrade(server);
        let report = move || server.upgrade().map(|server| server.service.report(&host)).unwrap_or_default();
        observe::serve(Program::Glusterfsd, &instance, report).sampled(SAMPLE_INTERVAL)
    }

    fn report(&self, host: &str) -> Vec<Subject> {
        let served =
            self.bricks.iter().enumerate().filter_map(|(number, entry)| Some((number, entry.brick()?)));
        // A snapshot is no volume of its own, and `glusterd` reports on it with its origin.
        let is_snapshot =
            |brick: &Brick| brick.policy().is_read_only && is_snapshot_volume_name(brick.volume());
        served
            .filter(|(_, brick)| !is_snapshot(brick))
            .map(|(number, brick)| self.describe_brick(number, &brick, host))
            .collect()
    }

    fn describe_brick(&self, number: usize, brick: &Brick, host: &str) -> Subject {
        let name = format!("{host}:{}", brick.root_path().display());
        let clients = self.connections_to(number);
        let mut subject = describe(brick, &name, clients.len());
        if let Some(tls) = &self.bricks[number].export.access_policy().tls {
            tls.raise(&mut subject, &name);
            let in_clear = clients.iter().filter(|client| client.is_in_clear()).count();
            if in_clear > 0 {
                tls::node::set_link(&mut subject, "earlier-clients", false);
                let clients = count(in_clear as u64, "client");
                let reason = format!(
                    "the brick {name} has {clients} in clear text, from before server.ssl was turned on"
                );
                subject.raise_for(&condition::TLS_NOT_APPLIED, &name, reason);
            }
        }
        subject
    }
}

fn describe(brick: &Brick, name: &str, clients: usize) -> Subject {
    let mut subject = Subject::new(Kind::Volume, brick.volume(), "");
    let labels = [("brick", name)];
    let pending = brick.pending_heals(PENDING_HEALS_MAX);
    if pending > 0 {
        let at_least = if pending == PENDING_HEALS_MAX { "at least " } else { "" };
        let reason = format!("{at_least}{} to be healed from {name}", count(pending as u64, "file"));
        subject.raise_for(&condition::VOLUME_HEAL_PENDING, name, reason);
    }
    if let Some((free, size)) = brick.space_bytes() {
        subject.check_space(name, free, size);
        subject.measure_with(&metric::BRICK_FREE_BYTES, &labels, free);
        subject.measure_with(&metric::BRICK_SIZE_BYTES, &labels, size);
    }
    describe_scrubbing(brick, name, &mut subject);
    let [total, _] = brick.profile(false);
    let busy_ns: f64 = total.calls.iter().map(|calls| calls.mean_ns * calls.count as f64).sum();
    for (metric, value) in [
        (&metric::BRICK_OPERATIONS, total.calls.iter().map(|calls| calls.count).sum()),
        (&metric::BRICK_OPERATION_MICROSECONDS, (busy_ns / 1000.0) as u64),
        (&metric::BRICK_READ_BYTES, total.read_bytes),
        (&metric::BRICK_WRITTEN_BYTES, total.written_bytes),
        (&metric::BRICK_CLIENTS, clients as u64),
        (&metric::BRICK_LOCKS, brick.lock_count() as u64),
        (&metric::BRICK_PENDING_HEALS, pending as u64),
    ] {
        subject.measure_with(metric, &labels, value);
    }
    subject
}

fn describe_scrubbing(brick: &Brick, name: &str, subject: &mut Subject) {
    let Some(report) = brick.scrub_report(NAMED_MAX) else { return };
    if report.damaged_count > 0 {
        let label = |(gfid, path): &(Gfid, Option<String>)| match path {
            Some(path) => path.escape_debug().to_string(),
            None => format!("<gfid:{}>", Uuid::from_bytes(*gfid)),
        };
        let mut names: Vec<String> = report.damaged.iter().map(label).collect();
        names.extend((report.damaged_count > NAMED_MAX as u64).then(|| "…".to_owned()));
        let reason =
            format!("{name} has {}: {}", count(report.damaged_count, "damaged file"), names.join(", "));
        subject.raise_for(&condition::VOLUME_DAMAGED_FILES, name, reason);
    }
    let counts = brick.bitrot_counts();
    for (metric, value) in [
        (&metric::BITROT_DAMAGED_FILES, report.damaged_count),
        (&metric::BITROT_FOUND_FILES, counts.damaged_files),
        (&metric::BITROT_REPAIRED_FILES, counts.repaired_files),
        (&metric::BITROT_SIGNED_FILES, counts.signed_files),
        (&metric::BITROT_UNSIGNED_FILES, counts.unsigned_files),
        (&metric::SCRUB_RUNNING, report.is_running.into()),
        (&metric::SCRUB_FILES, report.scrubbed_files),
        (&metric::SCRUB_READ_BYTES, counts.scrubbed_bytes),
        (&metric::SCRUB_END_TIME, report.ended_s.unwrap_or(0)),
    ] {
        subject.measure_with(metric, &[("brick", name)], value);
    }
}
