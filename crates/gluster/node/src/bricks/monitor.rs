//! Background threads of each brick: lease expiry, calls to `quotad`, the disk reserve, landfill cleanup and the health check. A
//! brick whose disk fails is detached, so that clients continue with the other replicas instead of hanging.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::Duration;

use gluster_brick::{Brick, Response};
use gluster_format::quota::QUOTAD_SOCKET;
use jiff::Timestamp;

use super::BrickService;
use super::quotad::Quotad;
use super::scrubbing::ScrubbingThreads;
use super::statistics_file::StatisticsFile;
use gluster_rpc::Server;

/// The interval between checks of the free space.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

impl BrickService {
    /// Starts the monitor threads of every brick. They exit when their brick is detached or the server is
    /// dropped.
    pub fn start_monitors(server: &Arc<Server<Self>>) {
        (0..server.service.bricks.iter().count())
            .for_each(|number| Self::start_brick_monitors(server, number));
    }

    /// Finishes what the monitors would do next, before the process exits.
    pub fn finish(&self) {
        self.bricks.iter().filter_map(|slot| slot.brick()).for_each(|brick| {
            brick.settle_quota();
            brick.close_journal();
        });
    }

    pub(super) fn start_brick_monitors(server: &Arc<Server<Self>>, number: usize) {
        let space = Arc::downgrade(server);
        let health = Arc::downgrade(server);
        let leases = Arc::downgrade(server);
        let quota = Arc::downgrade(server);
        let periodic = Arc::downgrade(server);
        let landfill = Arc::downgrade(server);
        std::thread::spawn(move || empty_landfill(&landfill, number));
        std::thread::spawn(move || run_periodic_io(&periodic, number));
        std::thread::spawn(move || serve_quota_waiters(&quota, number));
        std::thread::spawn(move || run_lease_clock(&leases, number));
        std::thread::spawn(move || monitor_space(&space, number));
        std::thread::spawn(move || monitor_health(&health, number));
    }
}

fn brick(server: &Weak<Server<BrickService>>, number: usize) -> Option<Arc<Brick>> {
    server.upgrade()?.service.bricks[number].brick()
}

fn run_lease_clock(server: &Weak<Server<BrickService>>, number: usize) {
    loop {
        std::thread::sleep(gluster_brick::TICK);
        let (Some(brick), Some(server)) = (brick(server, number), server.upgrade()) else { return };
        let (upcalls, evicted) = brick.tick();
        server.service.send_upcalls(upcalls);
        for connection in evicted.into_iter().filter_map(|client| server.connection(client.0)) {
            tracing::warn!(
                "disconnecting client {} at {:?}: `clear-locks` has discarded its buffered changes",
                connection.id,
                connection.peer
            );
            connection.close();
        }
    }
}

/// This can block on a disk, which must not delay the lease clock.
fn run_periodic_io(server: &Weak<Server<BrickService>>, number: usize) {
    let mut statistics = StatisticsFile::default();
    let mut scrubbing = ScrubbingThreads::default();
    loop {
        std::thread::sleep(gluster_brick::TICK);
        scrubbing.update(server, number);
        let (Some(brick), Some(server)) = (brick(server, number), server.upgrade()) else { return };
        server.service.send_unblocked(brick.expire_leases());
        server.service.send_unblocked(brick.retry_locked_io());
        brick.settle_quota();
        brick.flush_journal();
        statistics.update(&brick);
    }
}

fn serve_quota_waiters(server: &Weak<Server<BrickService>>, number: usize) {
    let mut quotad = Quotad::new(QUOTAD_SOCKET.into());
    while let Some(brick) = brick(server, number) {
        let send = |response: Response| {
            if let Some(server) = server.upgrade() {
                server.service.deliver(response);
            }
        };
        // A detached brick stays open until this returns.
        brick.serve_quota_waiters(
            gluster_brick::TICK,
            |gfid| quotad.report(&brick.policy().quota.volume, gfid),
            send,
        );
    }
}

fn monitor_space(server: &Weak<Server<BrickService>>, number: usize) {
    while let Some(brick) = brick(server, number) {
        brick.check_reserve();

        drop(brick);
        std::thread::sleep(CHECK_INTERVAL);
    }
}

/// A large tree takes long, and must not delay the check of the reserve.
fn empty_landfill(server: &Weak<Server<BrickService>>, number: usize) {
    while let Some(cleared) = brick(server, number).map(|brick| brick.clear_landfill()) {
        if let Err(error) = cleared {
            tracing::warn!("brick {number}: cannot empty .glusterfs/landfill: {error}");
        }
        std::thread::sleep(if cleared.is_ok() { gluster_brick::LANDFILL_INTERVAL } else { CHECK_INTERVAL });
    }
}

fn monitor_health(server: &Weak<Server<BrickService>>, number: usize) {
    while let Some(policy) = brick(server, number).map(|brick| brick.policy()) {
        std::thread::sleep(policy.health_interval.unwrap_or(CHECK_INTERVAL));
        let Some(checked) = brick(server, number).filter(|_| policy.health_interval.is_some()) else {
            continue;
        };
        // A hung disk blocks the thread that accesses it, so the check runs on its own thread.
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            let now = Timestamp::now().strftime("%F %T").to_string();
            let _ = sender.send(checked.check_health(now.as_bytes()));
        });
        let reason = match receiver.recv_timeout(policy.health_timeout) {
            Ok(Ok(())) => continue,
            Ok(Err(error)) => error.to_string(),
            Err(RecvTimeoutError::Timeout) => format!("timed out after {:?}", policy.health_timeout),
            Err(RecvTimeoutError::Disconnected) => continue,
        };
        let Some(server) = server.upgrade() else { return };
        let name = &server.service.bricks[number].export.name;
        tracing::error!("brick {name} failed its disk health check and is now offline: {reason}");
        server.service.detach(number);
        // Calls that are blocked on the disk may never end.
        server.service.bricks[number].release_pid_file();
        if server.is_shutting_down() {
            // Threads that are blocked on the disk would prevent a normal exit.
            std::process::exit(1);
        }
    }
}
