//! The threads on which a brick signs, verifies and scrubs its files. They run only while bitrot detection is on.

use std::ops::ControlFlow;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use gluster_brick::{BitrotPolicy, Brick};
use gluster_rpc::Server;
use rustix::io::Errno;

use super::BrickService;

const INTERVAL: Duration = Duration::from_millis(500);

/// The pause after a failure, which would otherwise fill the log.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);

/// The scrubber rests after working this long. A longer step counts as this much, so that a disk that has hung once does
/// not stop the scrub for a multiple of that time.
const WORK_MIN: Duration = Duration::from_millis(20);
const WORK_MAX: Duration = Duration::from_millis(500);

pub fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

#[derive(Clone)]
struct Worker {
    server: Weak<Server<BrickService>>,
    number: usize,
}

type Job = fn(&Worker, &Brick) -> Result<(), Errno>;

const JOBS: [Job; 3] = [Worker::sign, Worker::verify, Worker::scrub];

/// One brick's threads, in the order of `JOBS`.
#[derive(Default)]
pub struct ScrubbingThreads([Option<JoinHandle<()>>; 3]);

impl ScrubbingThreads {
    /// Starts the threads that should run and do not.
    pub fn update(&mut self, server: &Weak<Server<BrickService>>, number: usize) {
        let worker = Worker { server: Weak::clone(server), number };
        for (thread, job) in self.0.iter_mut().zip(JOBS).filter(|_| worker.brick().is_some()) {
            if thread.as_ref().is_none_or(JoinHandle::is_finished) {
                let worker = worker.clone();
                // The next update tries again.
                *thread =
                    std::thread::Builder::new().name("bitrot".into()).spawn(move || worker.run(job)).ok();
            }
        }
    }
}

impl Worker {
    /// `None` once the brick is detached, or bitrot detection is off.
    fn brick(&self) -> Option<(Arc<Brick>, BitrotPolicy)> {
        let brick = self.server.upgrade()?.service.bricks[self.number].brick()?;
        brick.policy().bitrot.map(|policy| (brick, policy))
    }

    fn run(&self, job: Job) {
        while let Some((brick, _)) = self.brick() {
            let outcome = job(self, &brick);
            if let Err(errno) = outcome {
                tracing::warn!(
                    "{}: cannot list the files to sign or scrub: {errno}",
                    brick.root_path().display()
                );
            }
            drop(brick);
            std::thread::sleep(if outcome.is_ok() { INTERVAL } else { RETRY_INTERVAL });
        }
    }

    fn go_on(&self) -> ControlFlow<()> {
        if self.brick().is_some() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }

    fn sign(&self, brick: &Brick) -> Result<(), Errno> {
        brick.sign_files(now(), &mut |_| self.go_on())
    }

    fn verify(&self, brick: &Brick) -> Result<(), Errno> {
        brick.verify_files(&now, &mut |_| self.go_on());
        Ok(())
    }

    fn scrub(&self, brick: &Brick) -> Result<(), Errno> {
        let mut since = Instant::now();
        brick.scrub(&now, &mut |_| {
            let Some((_, policy)) = self.brick().filter(|(_, policy)| !policy.is_scrub_paused) else {
                return ControlFlow::Break(());
            };
            if since.elapsed() >= WORK_MIN {
                std::thread::sleep(since.elapsed().min(WORK_MAX) * policy.scrub_rest);
                since = Instant::now();
            }
            ControlFlow::Continue(())
        })
    }
}
