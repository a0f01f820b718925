//! The bricks of one process, and how they join and leave it while it runs (`cluster.brick-multiplex`).

use std::fs::{self, File};
use std::io::Write;
use std::ops::Index;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use anyhow::{Context, ensure};
use gluster_brick::{Brick, BrickConfig};
use parking_lot::Mutex;
use rustix::fs::FlockOperation;
use uuid::Uuid;

use super::{BrickService, Export};

/// How many bricks a shared process accepts in its lifetime. `glusterd` then starts another process.
const ATTACHMENTS_MAX: usize = 4096;

/// The interval at which a detached brick is checked for calls that still use it.
const DRAIN_POLL: Duration = Duration::from_millis(10);

/// Opens bricks from their volfiles.
#[derive(Clone, Debug)]
pub struct Loader {
    /// This server's name, as reported in pathinfo.
    pub host: String,
    /// This server's UUID in the pool.
    pub server: Option<Uuid>,
}

impl Loader {
    /// Opens the brick that `volfile` describes, unless `check` refuses it.
    ///
    /// # Errors
    /// If the volfile is unusable, or the brick's directory cannot be opened.
    pub fn open(
        &self,
        volfile: &Path,
        check: impl FnOnce(&Export) -> anyhow::Result<()>,
    ) -> anyhow::Result<BrickSlot> {
        let (export, options, policy) = Export::from_volfile(&read_volfile(volfile)?, &self.host)
            .with_context(|| volfile.display().to_string())?;
        check(&export)?;
        tracing::info!("brick {} of volume {}", export.name, options.volume);
        let brick = Brick::open(BrickConfig { server: self.server, ..options }, policy)?;
        Ok(BrickSlot { volfile: Some(volfile.to_owned()), ..BrickSlot::new(export, brick) })
    }
}

fn read_volfile(path: &Path) -> anyhow::Result<String> {
    fs::read(path).map(|bytes| conf::decode(&bytes)).with_context(|| path.display().to_string())
}

/// One of the bricks that this `glusterfsd` process serves, with the settings under which clients may use it.
pub struct BrickSlot {
    pub(super) export: Export,
    /// The brick's open state, or `None` once this process has stopped serving the brick.
    brick: Mutex<Option<Arc<Brick>>>,
    volfile: Option<PathBuf>,
    /// Locked for as long as this process can change the brick. A pid alone would not tell `glusterd` that.
    pid_file: Mutex<Option<File>>,
}

impl BrickSlot {
    pub(super) fn new(export: Export, brick: Brick) -> Self {
        Self { export, brick: Mutex::new(Some(Arc::new(brick))), volfile: None, pid_file: Mutex::default() }
    }

    pub(super) fn brick(&self) -> Option<Arc<Brick>> {
        self.brick.lock().clone()
    }

    /// Writes this process's id to the brick's pid file, and locks it.
    pub fn claim(&self, path: &Path) -> anyhow::Result<()> {
        // The file is new and private, so that no other user can hold its lock.
        let _ = fs::remove_file(path);
        let write = || -> std::io::Result<File> {
            let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
            rustix::fs::flock(&file, FlockOperation::LockExclusive)?;
            file.write_all(format!("{}\n", std::process::id()).as_bytes()).map(|()| file)
        };
        *self.pid_file.lock() = Some(write().with_context(|| path.display().to_string())?);
        Ok(())
    }

    /// Unlocks the pid file, after which `glusterd` reports the brick as offline.
    pub(super) fn release_pid_file(&self) {
        self.pid_file.lock().take();
    }
}

/// The bricks by number. A number is never reused, and reading takes no lock.
pub(super) struct Slots {
    slots: Box<[OnceLock<Box<BrickSlot>>]>,
    /// Held while a brick joins or leaves, so that none joins a process that is about to exit.
    changing: Mutex<()>,
    /// Present if bricks may join.
    loader: Option<Loader>,
}

impl Slots {
    pub(super) fn new(bricks: Vec<BrickSlot>, loader: Option<Loader>) -> Self {
        let spare =
            std::iter::repeat_with(OnceLock::new).take(loader.as_ref().map_or(0, |_| ATTACHMENTS_MAX));
        let slots = bricks.into_iter().map(|slot| OnceLock::from(Box::new(slot))).chain(spare).collect();
        Self { slots, changing: Mutex::default(), loader }
    }

    /// All bricks, including the detached ones.
    pub(super) fn iter(&self) -> impl Iterator<Item = &BrickSlot> {
        self.slots.iter().map_while(|slot| slot.get().map(Box::as_ref))
    }

    /// The bricks that have not been detached.
    pub(super) fn served(&self) -> impl Iterator<Item = &BrickSlot> {
        self.iter().filter(|slot| slot.brick().is_some())
    }

    /// The number of the latest brick with this name.
    pub(super) fn find(&self, name: &[u8]) -> Option<usize> {
        let named = self.iter().enumerate().filter(|(_, slot)| slot.export.name.as_bytes() == name);
        named.last().map(|(number, _)| number)
    }
}

impl Index<usize> for Slots {
    type Output = BrickSlot;

    fn index(&self, number: usize) -> &BrickSlot {
        self.slots[number].get().expect("a number is handed out only for a filled slot")
    }
}

impl BrickService {
    /// Starts serving the brick that `volfile` describes.
    pub(super) fn attach(&self, volfile: &Path, pid_file: Option<&Path>) -> anyhow::Result<()> {
        let loader: &Loader = self.bricks.loader.as_ref().context("the process lacks --brick-mux")?;
        let check = |export: &Export| {
            ensure!(self.bricks.iter().count() < self.bricks.slots.len(), "the process takes no more bricks");
            ensure!(self.bricks.served().next().is_some(), "the process is exiting");
            self.bricks.served().try_for_each(|other| {
                ensure!(other.export.name != export.name, "the process serves {} already", export.name);
                ensure!(
                    other.export.access_policy().tls == export.access_policy().tls,
                    "its TLS options differ"
                );
                Ok(())
            })
        };
        // Opening a brick can hang on its disk, which must not keep the others from leaving.
        let slot = loader.open(volfile, check)?;
        let _changing = self.bricks.changing.lock();
        check(&slot.export)?;
        pid_file.map_or(Ok(()), |path| slot.claim(path))?;
        let number = self.bricks.iter().count();
        let _ = self.bricks.slots[number].set(Box::new(slot));
        if let Some(server) = self.server.get().and_then(Weak::upgrade) {
            Self::start_brick_monitors(&server, number);
        }
        Ok(())
    }

    /// Stops serving the brick with index `number` and disconnects its clients. If it was this process's last
    /// brick, the RPC server shuts down.
    pub(super) fn detach(&self, number: usize) {
        let _changing = self.bricks.changing.lock();
        let slot = &self.bricks[number];
        let Some(brick) = slot.brick.lock().take().as_ref().map(Arc::downgrade) else { return };
        tracing::info!("brick {} is detached", slot.export.name);
        let Some(server) = self.server.get().and_then(Weak::upgrade) else { return };
        self.connections_to(number).iter().for_each(|connection| connection.close());
        if self.bricks.served().next().is_none() {
            return server.shutdown();
        }
        std::thread::spawn(move || {
            while brick.strong_count() > 0 {
                // A client may have been in the middle of its handshake.
                server.service.connections_to(number).iter().for_each(|connection| connection.close());
                std::thread::sleep(DRAIN_POLL);
            }
            server.service.bricks[number].release_pid_file();
            observe::refresh();
        });
    }

    /// Rereads the volfiles and applies them to the running bricks. Failures are logged.
    pub fn reload_all(&self, host: &str) {
        for (number, slot) in self.bricks.iter().enumerate().filter(|(_, slot)| slot.brick().is_some()) {
            let Some(path) = &slot.volfile else { continue };
            let apply = |text: String| self.reload(number, &text, host).context(path.display().to_string());
            if let Err(error) = read_volfile(path).and_then(apply) {
                tracing::warn!("{error:#}");
            }
        }
    }
}
