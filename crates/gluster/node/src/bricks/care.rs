//! What is looked after while bricks are served: how full they are, and whether their disks still work. A brick whose disk fails is given
//! up, so that clients go on with the other replicas instead of waiting for it.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::Duration;

use gluster_brick::Brick;
use jiff::Timestamp;

use super::Bricks;
use gluster_rpc::Server;

/// Between two looks at how full bricks are, and whether something was removed as a whole and is to be cleared away.
const PAUSE: Duration = Duration::from_secs(5);

impl Bricks {
    /// Looks after the bricks of a server as long as it is there.
    pub fn look_after(server: &Arc<Server<Self>>) {
        for number in 0..server.service.bricks.len() {
            let (space, health) = (Arc::downgrade(server), Arc::downgrade(server));
            let leases = Arc::downgrade(server);
            std::thread::spawn(move || look_at_leases(&leases, number));
            std::thread::spawn(move || look_at_space(&space, number));
            std::thread::spawn(move || look_at_health(&health, number));
        }
    }
}

fn brick(server: &Weak<Server<Bricks>>, number: usize) -> Option<Arc<Brick>> {
    server.upgrade()?.service.bricks[number].brick()
}

fn look_at_leases(server: &Weak<Server<Bricks>>, number: usize) {
    loop {
        std::thread::sleep(gluster_brick::TICK);
        let (Some(brick), Some(server)) = (brick(server, number), server.upgrade()) else { return };
        let (notices, overdue) = brick.tick();
        server.service.tell(notices);
        for connection in overdue.into_iter().filter_map(|client| server.connection(client.0)) {
            tracing::warn!(
                "client {} at {:?} does not return a lease: it is disconnected",
                connection.id,
                connection.peer
            );
            connection.close();
        }
    }
}

fn look_at_space(server: &Weak<Server<Bricks>>, number: usize) {
    while let Some(brick) = brick(server, number) {
        brick.look_at_space();
        if let Err(error) = brick.clear_landfill() {
            tracing::warn!("what was removed from brick {number} is not cleared away: {error}");
        }
        drop(brick);
        std::thread::sleep(PAUSE);
    }
}

fn look_at_health(server: &Weak<Server<Bricks>>, number: usize) {
    while let Some(policy) = brick(server, number).map(|brick| brick.policy()) {
        std::thread::sleep(policy.health_interval.unwrap_or(PAUSE));
        let Some(tried) = brick(server, number).filter(|_| policy.health_interval.is_some()) else {
            continue;
        };
        // A disk that does not answer keeps whoever asks, so somebody else asks.
        let (tell, told) = mpsc::channel();
        std::thread::spawn(move || {
            let now = Timestamp::now().strftime("%F %T").to_string();
            let _ = tell.send(tried.try_disk(now.as_bytes()));
        });
        let why = match told.recv_timeout(policy.health_timeout) {
            Ok(Ok(())) => continue,
            Ok(Err(error)) => error.to_string(),
            Err(RecvTimeoutError::Timeout) => format!("no answer for {:?}", policy.health_timeout),
            Err(RecvTimeoutError::Disconnected) => continue,
        };
        let Some(server) = server.upgrade() else { return };
        let name = &server.service.bricks[number].served.name;
        tracing::error!("the disk of brick {name} fails: {why}: it is served no more");
        server.service.give_up(number);
        if server.is_ending() {
            // Threads that wait for the disk would never let the process go.
            std::process::exit(1);
        }
    }
}
