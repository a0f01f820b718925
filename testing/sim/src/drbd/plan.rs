//! The parameters that a seed fixes for a whole run: sizes, options and speeds.

use std::time::Duration;

use drbd_api::admin::{DiskOptions, NetOptions, ReplicationProtocol};
use drbd_engine::handlers::Handler;
use drbd_format::wire::PROTOCOL_MAX;
use drbd_node::driver::DiskOp;

use crate::rng::Rng;
use crate::world::{MS, US};

/// The sizes, options and speeds of one run of the DRBD simulation, derived from its seed.
#[derive(Debug)]
pub struct Plan {
    /// Both disks start with equal content, and the initial sync is skipped.
    pub skips_first_sync: bool,
    /// The size of each disk, including its metadata.
    pub disk_bytes: usize,
    pub disk: DiskOptions,
    pub net: NetOptions,
    /// The range of one-way network latencies, in nanoseconds.
    pub latency: (u64, u64),
    /// The range of durations of a disk read or write.
    pub disk_ns: (u64, u64),
    /// The range of durations of a disk flush.
    pub flush_ns: (u64, u64),
    /// The maximum number of application requests in flight.
    pub depth: usize,
    /// The range of the simulated application's pauses between two requests, in nanoseconds.
    pub pause_ns: (u64, u64),
    /// Most simulated requests fall within this many sectors at the start of the device, so that they
    /// overlap.
    pub hot_sectors: u64,
    /// The number of data packets in 10,000 whose data or digest is corrupted in transit.
    pub altered_per_10000: u64,
    /// The resource has `on-no-data-accessible suspend-io`.
    pub suspends_without_data: bool,
    /// The speed of each node's clock, in thousandths of simulated time.
    pub clock_permille: [u64; 2],
    /// The node whose disk fails at random, and the number of failures per 10,000 operations.
    pub failing: Option<(usize, u64)>,
    /// The newest protocol version that each node offers.
    pub protocol_max: [u32; 2],
}

/// Picks a digest algorithm. SHA-1 is rare, because it is slower and tests nothing more than CRC-32C.
fn digest(rng: &mut Rng) -> &'static str {
    if rng.chance(10) { "sha1" } else { "crc32c" }
}

impl Plan {
    /// Derives the sizes, options and speeds of a simulation run from `seed`.
    pub fn of(seed: u64) -> Self {
        let mut rng = Rng::new(seed, 1);
        // Only a large disk has more extents than the smallest activity log, which has seven. Such disks are
        // rare, because a full sync of one takes as long as many other seeds.
        let disk_bytes = match rng.below(200) {
            0 => 40 << 20,
            1 => 9 << 20,
            _ => rng.pick(&[192 << 10, 256 << 10, (500 << 10) + 4096 + 512, 320 << 10]),
        };
        let is_large = disk_bytes > 1 << 20;
        let disk = DiskOptions {
            al_extents: 7,
            c_plan_ahead_ds: rng.pick(&[0, 20]),
            resync_rate_kib_per_s: rng.pick(&[4 << 10, 60 << 10]),
            ..DiskOptions::default()
        };
        let mut own = Rng::new(seed, 8);
        let fencing = if own.chance(30) { own.pick(&[1, 2]) } else { 0 };
        let suspends_without_data = own.chance(30);
        let on_io_error = own.pick(&[2, 2, 1]);
        let disk = DiskOptions { on_io_error, ..disk };
        let protocol = match rng.below(10) {
            0 => ReplicationProtocol::A,
            1 => ReplicationProtocol::B,
            _ => ReplicationProtocol::C,
        };
        let net = NetOptions {
            protocol,
            cram_hmac_alg: if rng.chance(30) { "sha1".into() } else { String::new() },
            shared_secret: "dupersupersecret".into(),
            ping_int_s: rng.pick(&[3, 10]),
            ping_timeout_ds: rng.pick(&[5, 9]),
            connect_int_s: rng.pick(&[3, 10]),
            timeout_ds: rng.pick(&[60, 180]),
            max_epoch_size: rng.pick(&[1, 4, 2048]),
            use_rle: rng.chance(50),
            // `disconnect`, and the policies that never make a Primary the sync target.
            after_sb_0pri: rng.pick(&[0, 0, 1, 2, 3, 4]),
            after_sb_1pri: rng.pick(&[0, 0, 7, 8]),
            always_asbp: rng.chance(30),
            ..NetOptions::default()
        };
        // `resource-and-stonith` is refused with protocol A.
        let fencing = if net.protocol == ReplicationProtocol::A { fencing.min(1) } else { fencing };
        let disk = DiskOptions { fencing, ..disk };
        // A separate random stream, so that the digest options do not change the other choices of a seed.
        let mut digests = Rng::new(seed, 7);
        let integrity = digests.chance(25);
        let net = NetOptions {
            verify_alg: if digests.chance(80) { digest(&mut digests).into() } else { String::new() },
            csums_alg: if digests.chance(30) { "crc32c".into() } else { String::new() },
            csums_after_crash_only: digests.chance(20),
            data_integrity_alg: if integrity { digest(&mut digests).into() } else { String::new() },
            ..net
        };
        let disk = DiskOptions {
            rs_discard_granularity_bytes: digests.pick(&[0, 0, 4096, 16384]),
            discard_zeroes_if_aligned: digests.chance(80),
            ..disk
        };
        let lan = rng.chance(70);
        let mut plan = Self {
            skips_first_sync: rng.chance(15) || is_large,
            disk_bytes,
            disk,
            net,
            latency: if lan { (50 * US, 300 * US) } else { (100 * US, 40 * MS) },
            disk_ns: rng.pick(&[(20 * US, 200 * US), (50 * US, 8 * MS)]),
            flush_ns: rng.pick(&[(50 * US, MS), (MS, 20 * MS)]),
            depth: rng.pick(&[1, 4, 32]),
            pause_ns: rng.pick(&[(10 * US, 200 * US), (100 * US, 10 * MS)]),
            hot_sectors: rng.pick(&[64, 512, 1 << 20]),
            altered_per_10000: if integrity { digests.pick(&[0, 2, 20]) } else { 0 },
            suspends_without_data,
            clock_permille: [0, 1].map(|_| if rng.chance(50) { 1000 } else { rng.within(950, 1051) }),
            failing: rng.chance(8).then(|| (rng.below(2) as usize, rng.pick(&[1, 20]))),
            protocol_max: [PROTOCOL_MAX; 2],
        };
        let mut versions = Rng::new(seed, 8);
        if versions.chance(15) {
            // Below version 91, two nodes refuse to reconnect after one has missed the end of a resync, as
            // upstream's do.
            plan.protocol_max[versions.below(2) as usize] = versions.pick(&[91, 94, 95, 96, 99, 100]);
        }
        // A Primary with suspended I/O cannot be demoted, and the model cannot track its pending requests.
        let waits = plan.disk.fencing != 0 || plan.suspends_without_data;
        plan.net.allow_two_primaries = protocol == ReplicationProtocol::C && !waits && rng.chance(35);
        plan
    }

    /// Whether the FUA flag reaches the peer, which needs protocol version 95.
    pub fn replicates_fua(&self) -> bool {
        self.protocol_max.iter().all(|&max| max >= 95)
    }

    /// Picks the duration of a disk operation.
    pub fn disk_delay(&self, op: &DiskOp, rng: &mut Rng) -> u64 {
        let (low, high) = if matches!(op, DiskOp::Flush) { self.flush_ns } else { self.disk_ns };
        rng.within(low, high)
    }

    /// Picks a random run time in nanoseconds and an exit status for a simulated DRBD handler script. Only
    /// `before-resync-*` handlers can fail, and only if `may_refuse` is set.
    pub fn handler(&self, handler: Handler, may_refuse: bool, rng: &mut Rng) -> (u64, u8) {
        let refuses =
            may_refuse && matches!(handler, Handler::BeforeResyncTarget | Handler::BeforeResyncSource);
        let status = if refuses && rng.chance(2) { rng.pick(&[1, 3]) } else { 0 };
        (rng.within(MS, 200 * MS), status)
    }

    /// Picks a random transit time for a packet on the simulated network.
    pub fn latency(&self, rng: &mut Rng) -> u64 {
        rng.within(self.latency.0, self.latency.1)
    }

    /// Returns the time within which a healthy pair must connect and resync.
    pub fn sync_timeout(&self) -> Duration {
        let kib = self.disk_bytes as u64 / 1024;
        let rate = if self.disk.c_plan_ahead_ds == 0 { self.disk.resync_rate_kib_per_s } else { 4 << 10 };
        Duration::from_secs(90 + 2 * kib / u64::from(rate))
    }
}
