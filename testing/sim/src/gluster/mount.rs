//! A simulated client process. Its changes are recorded in the history, and its reads are checked against it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use gluster_client::{
    Errno, FileSystem, Graph, Handle, Inode, Resources, Spawner, Transport, Volume, WriteFailure,
};
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::O_RDONLY;
use gluster_format::rpc::Caller;
use gluster_format::volfile;
use parking_lot::MutexGuard;

use super::blocks::{BLOCKS, writer};
use super::gate::Gate;
use super::history::{Id, Key, NOTHING, Value, View, id};
use super::transport::SimTransport;
use super::world::World;

pub const FILES: [char; 3] = ['a', 'b', 'c'];
pub const DIRECTORIES: [char; 2] = ['d', 'e'];

/// The permissions of a new inode in the simulation. A simulated chmod XORs them with its operation's number,
/// so that each chmod can be recognized.
pub const MODE: u32 = 0o700;

/// The errors that concurrent applications can cause each other without any fault.
const REFUSALS: [Errno; 6] =
    [Errno::NOENT, Errno::STALE, Errno::EXIST, Errno::NOTEMPTY, Errno::NODATA, Errno::INVAL];

/// An inode that a simulated application has looked up, and the time at which that lookup started.
#[derive(Clone)]
pub struct Found {
    pub inode: Arc<Inode>,
    pub at: u64,
}

impl Found {
    pub fn id(&self) -> Id {
        id(&self.inode.gfid)
    }
}

/// The number of an open file, which is unique in a run.
pub type Fd = u32;

pub struct Mount {
    transport: SimTransport,
    spawner: Spawner,
    volume: RefCell<Rc<FileSystem>>,
    distribution: RefCell<Arc<Volume>>,
    subvolumes: Cell<usize>,
    pub gate: Gate,
    files: RefCell<BTreeMap<Fd, Arc<Handle>>>,
    pub caller: Caller<'static>,
    /// References that keep a simulated client's inodes, and the state cached in them, alive as the kernel's
    /// inode cache would.
    inodes: RefCell<BTreeMap<Id, Arc<Inode>>>,
    /// The last value that this simulated client has read from each name, block and attribute.
    pub seen: RefCell<BTreeMap<Key, Id>>,
}

fn connect(transport: &SimTransport, graph: &Graph) -> Arc<Volume> {
    let number = |brick: &volfile::Volume| brick.get("remote-subvolume")?.parse().ok();
    let bricks: Option<Vec<usize>> = graph.bricks.iter().map(number).collect();
    Arc::new(Volume::new(graph, &bricks.expect("numbers"), Arc::new(transport.clone())))
}

fn file_system(transport: &SimTransport, graph: &Graph, spawner: &Spawner) -> (Rc<FileSystem>, Arc<Volume>) {
    let volume = connect(transport, graph);
    transport.world.lock().links[transport.client].volume = Arc::downgrade(&volume);
    let resources = Resources { spawner: spawner.clone(), buffers: Arc::new(transport.clone()) };
    (Rc::new(FileSystem::new(graph, Arc::clone(&volume), &resources)), volume)
}

impl Mount {
    pub fn new(transport: SimTransport, graph: &Graph, spawner: &Spawner) -> Self {
        let (volume, distribution) = file_system(&transport, graph, spawner);
        Self {
            volume: volume.into(),
            distribution: distribution.into(),
            subvolumes: graph.subvolumes.len().into(),
            transport,
            spawner: spawner.clone(),
            gate: Gate::default(),
            files: RefCell::default(),
            caller: Caller::default(),
            inodes: RefCell::default(),
            seen: RefCell::default(),
        }
    }

    /// The current graph. Neither it nor its inodes and handles may be kept across a sleep.
    pub fn volume(&self) -> Rc<FileSystem> {
        Rc::clone(&self.volume.borrow())
    }

    /// A client of another volume in the same process.
    pub fn open_volume(&self, graph: &Graph) -> (FileSystem, Arc<Volume>) {
        let spawner = self.spawner.clone();
        let buffers = Arc::new(self.transport.clone());
        let volume = connect(&self.transport, graph);
        (FileSystem::new(graph, Arc::clone(&volume), &Resources { spawner, buffers }), volume)
    }

    /// The layers below the gate, which daemons and brick connections call.
    pub fn distribution(&self) -> Arc<Volume> {
        self.distribution.borrow().clone()
    }

    pub fn subvolumes(&self) -> usize {
        self.subvolumes.get()
    }

    /// Moves the cached inodes and open files of a paused client to a new graph.
    pub async fn switch_graph(&self, graph: &Graph, spawner: &Spawner) {
        let (volume, distribution) = file_system(&self.transport, graph, spawner);
        self.distribution.replace(distribution);
        let before = self.volume.replace(Rc::clone(&volume));
        self.subvolumes.set(graph.subvolumes.len());
        let adopt = |(id, inode): (Id, Arc<Inode>)| Some((id, volume.adopt(&before, &inode)?));
        self.inodes.replace(self.inodes.take().into_iter().filter_map(adopt).collect());
        for (fd, old) in self.files.take() {
            match volume.adopt_open(&before, &old).await {
                Ok(handle) => drop(self.files.borrow_mut().insert(fd, handle)),
                Err(errno) => self.check_file_error_has_cause(id(&old.inode.gfid), errno),
            }
        }
    }

    pub fn add_file(&self, handle: Arc<Handle>) -> Fd {
        let world = &mut *self.world();
        world.serial += 1;
        self.files.borrow_mut().insert(world.serial, handle);
        world.serial
    }

    /// Fails if the file could not be moved to the current graph.
    pub fn handle(&self, fd: Fd) -> Result<Arc<Handle>, Errno> {
        self.files.borrow().get(&fd).cloned().ok_or(Errno::STALE)
    }

    pub fn remove_file(&self, fd: Fd) -> Result<Arc<Handle>, Errno> {
        self.files.borrow_mut().remove(&fd).ok_or(Errno::STALE)
    }

    /// The inode in the current graph that the kernel knows as `found`.
    pub async fn refresh(&self, found: &Found) -> Result<Found, Errno> {
        let inode = match self.cached_inode(found.id()) {
            Some(known) => known.inode,
            None => self.volume().resolve(found.inode.gfid).await?,
        };
        Ok(Found { inode, at: found.at })
    }

    /// Completes the buffered changes of the client's previous process, whose applications have died with it.
    pub async fn replay(&self) {
        self.volume()
            .replay(self.transport.inherited_buffers())
            .await
            .into_iter()
            .for_each(WriteFailure::release);
    }

    pub fn world(&self) -> MutexGuard<'_, World> {
        self.transport.world.lock()
    }

    pub const fn client(&self) -> usize {
        self.transport.client
    }

    /// The position of a block in a file.
    pub fn offset(&self, at: u32) -> u64 {
        u64::from(at * self.world().shape.block_bytes)
    }

    pub fn now(&self) -> u64 {
        self.world().tick()
    }

    pub fn random(&self, bound: u64) -> u64 {
        self.world().rng.below(bound)
    }

    pub async fn pause(&self, longest: u64) {
        self.sleep(self.random(longest)).await
    }

    pub async fn sleep(&self, time: u64) {
        self.gate.leave();
        self.transport.sleep(Duration::from_nanos(time)).await.expect("timers fire");
        self.gate.enter().await;
    }

    /// Returns a function that says which writes a simulated read starting now must reflect. After a fault on
    /// a replicated volume, other clients' writes count only up to the lookup that produced `found`, because
    /// AFR learns only at a lookup that another client has left a brick stale.
    pub fn view(&self, found: &Found) -> impl Fn() -> View {
        let now = self.now();
        let is_replicated = self.world().shape.is_replicated();
        move || View {
            since: if is_replicated && self.world().had_fault { found.at } else { now },
            own: Some((self.transport.client, now)),
        }
    }

    pub fn observe(&self, how: &str, key: Key, view: View, value: Id) {
        let possible = self.world().history.possible(key, view);
        let client = self.transport.client;
        let is_excused = |world: &World| world.may_come_back(key, value) || world.may_be_torn_unnoticed(key);
        assert!(
            possible.contains(&value) || is_excused(&self.world()),
            "{how} by c{client}: {key:?} is {value}, and can be {possible:?}"
        );
        self.seen.borrow_mut().insert(key, value);
    }

    /// Asserts that an error is explained by a fault or by a concurrent operation.
    pub fn check_error_has_cause(&self, errno: Errno) {
        let world = self.world();
        world.note(|| format!("-- c{} gets {errno:?}", self.transport.client));
        let is_refusal = REFUSALS.contains(&errno)
            && (world.history.has_removals() || !matches!(errno, Errno::NOENT | Errno::STALE));
        assert!(world.had_fault || is_refusal, "{errno:?} without a fault");
    }

    /// Asserts that a fault explains an error on an open file.
    pub fn check_file_error_has_cause(&self, file: Id, errno: Errno) {
        self.check_error_has_cause(errno);
        assert!(self.world().had_fault, "{errno:?} on the open file #{file} without a fault");
    }

    /// Runs a simulated file system operation and logs it for the consistency checker. `writes` lists the
    /// names, blocks and attributes that it changes, with their new values.
    pub async fn record<T>(
        &self,
        writes: Vec<(Key, Value)>,
        run: impl AsyncFnOnce(Id) -> Result<T, Errno>,
    ) -> Result<(Id, T), Errno> {
        let client = self.transport.client;
        let now = self.now();
        let id = self.world().history.begin(client, now, writes.clone());
        self.world().note(|| format!("-- c{client} begins {id}: {writes:?}"));
        let mut running = pin!(run(id));
        let outcome = poll_fn(|context| {
            self.world().creator = Some(id);
            let polled = running.as_mut().poll(context);
            self.world().creator = None;
            polled
        })
        .await;
        self.world().note(|| format!("-- c{client} ends {id}: {:?}", outcome.as_ref().map(drop)));
        let done = outcome.inspect_err(|_| self.fail(id))?;
        let end = self.now();
        self.world().history.end(id, end, true);
        Ok((id, done))
    }

    /// Logs a simulated operation as failed, so it may or may not have taken effect. If no fault has been
    /// injected yet, it is required to have had no effect.
    pub fn fail(&self, id: Id) {
        let mut world = self.world();
        let end = world.horizon(self.transport.client);
        world.history.end(id, end, false);
        if !world.had_fault {
            world.history.retract(id);
        }
    }

    pub fn cache_inode(&self, inode: Arc<Inode>, at: u64) -> Found {
        self.inodes.borrow_mut().insert(id(&inode.gfid), Arc::clone(&inode));
        Found { inode, at }
    }

    /// Returns the inode `id` if this simulated client still has it cached, in which case a real kernel would
    /// use it without another lookup.
    pub fn cached_inode(&self, id: Id) -> Option<Found> {
        self.inodes.borrow().get(&id).map(|inode| Found { inode: Arc::clone(inode), at: 0 })
    }

    pub async fn look_up_root(&self) -> Result<Found, Errno> {
        let at = self.now();
        Ok(self.cache_inode(self.volume().root(&self.caller).await?, at))
    }

    /// Returns the simulated volume's root directory. Like the kernel, this client looks it up only once.
    pub async fn root(&self) -> Result<Found, Errno> {
        match self.cached_inode(0) {
            Some(root) => Ok(root),
            None => self.look_up_root().await,
        }
    }

    pub async fn lookup(&self, parent: &Found, name: char) -> Result<Option<Found>, Errno> {
        self.resolve(parent, name, false).await
    }

    pub async fn lookup_and_hold(&self, parent: &Found, name: char) -> Result<Option<Found>, Errno> {
        self.resolve(parent, name, true).await
    }

    async fn resolve(&self, parent: &Found, name: char, holds: bool) -> Result<Option<Found>, Errno> {
        let lookup = async {
            if holds {
                self.volume().lookup_and_hold(&self.caller, &parent.inode, &[name as u8]).await
            } else {
                self.volume().lookup(&self.caller, &parent.inode, &[name as u8]).await
            }
        };
        let at = self.now();
        let key = Key::Name(parent.id(), name);
        let view = View::since(at);
        let epoch = self.transport.epoch();
        match lookup.await {
            Ok((inode, attributes)) => {
                self.observe("lookup", key, view, id(&inode.gfid));
                self.observe_attributes("lookup", &inode, view, &attributes);
                Ok(Some(self.cache_inode(inode, at)))
            }
            // A create would hide the file, as with upstream. The history cannot express that, so the application stops.
            Err(Errno::NOENT) if self.may_overlook(key, view, epoch) => Err(Errno::NOTCONN),
            Err(Errno::NOENT) => {
                let injects_faults = self.world().injects_faults;
                if !(injects_faults && self.world().may_be_half_healed(key, view)) {
                    self.observe("lookup", key, view, NOTHING);
                }
                Ok(None)
            }
            Err(errno) => Err(errno),
        }
    }

    /// Whether a lookup that began at `epoch` may have missed a file on an unreachable subvolume, because a power cut or
    /// an interrupted rename has left it without a link file.
    fn may_overlook(&self, key: Key, view: View, epoch: u64) -> bool {
        let had_outage =
            self.transport.epoch() != epoch || !self.volume().health().unavailable_subvolumes().is_empty();
        let world = self.world();
        had_outage
            && world.shape.subvolumes > 1
            && (world.had_power_cut || world.history.may_have_doubles())
            && world.history.possible(key, view) != [NOTHING]
    }

    /// Whether the simulation requires a read of the inode's mode and xattrs to return the latest values. It
    /// does not for a directory during faults, because any subvolume may answer while the directory's
    /// metadata subvolume (MDS) is down.
    pub fn has_current_metadata(&self, inode: &Inode) -> bool {
        let world = self.world();
        !(inode.is_directory() && world.shape.subvolumes > 1 && world.had_fault && world.injects_faults)
    }

    fn observe_attributes(&self, how: &str, inode: &Inode, view: View, attributes: &Iatt) {
        let id = id(&inode.gfid);
        if self.has_current_metadata(inode) {
            self.observe(how, Key::Mode(id), view, (attributes.mode ^ MODE) & 0o777);
        }
        for at in (0..BLOCKS).filter(|_| !inode.is_directory()) {
            self.observe(how, Key::Covers(id, at), view, (attributes.size > self.offset(at)).into());
        }
    }

    pub async fn stat(&self, found: &Found) -> Result<(), Errno> {
        let view = self.view(found);
        let attributes = self.volume().attributes(&self.caller, &found.inode).await?;
        self.observe_attributes("stat", &found.inode, view(), &attributes);
        self.get_xattrs(found).await
    }

    pub async fn read(&self, found: &Found, handle: &Handle) -> Result<(), Errno> {
        match self.read_blocks(found, handle, 0..BLOCKS).await {
            Err(Errno::IO) if self.world().may_be_torn(found.id(), 0..BLOCKS) => {}
            read => return read,
        }
        for at in 0..BLOCKS {
            match self.read_blocks(found, handle, at..at + 1).await {
                Err(Errno::IO) if self.world().may_be_torn(found.id(), at..at + 1) => {}
                read => read?,
            }
        }
        Ok(())
    }

    async fn read_blocks(&self, found: &Found, handle: &Handle, blocks: Range<u32>) -> Result<(), Errno> {
        let view = self.view(found);
        let block_bytes = self.world().shape.block_bytes;
        let bytes = (blocks.end - blocks.start) * block_bytes;
        let read = self.volume().read(&self.caller, handle, self.offset(blocks.start), bytes).await?;
        for (nth, at) in (0..).zip(blocks) {
            self.observe("read", Key::Block(found.id(), at), view(), writer(read.bytes(), nth, block_bytes));
        }
        Ok(())
    }

    /// Makes a simulated application open, read and close a file.
    pub async fn cat(&self, found: &Found) -> Result<(), Errno> {
        let handle = self.open_inode(found, O_RDONLY).await?;
        let read = self.read(found, &handle).await;
        self.volume().release(&handle).await;
        read
    }

    /// Lists a directory through this simulated client, and checks the listing against the history of
    /// operations. Returns each one-letter name with the inode that READDIRPLUS would supply.
    pub async fn list(&self, directory: &Found) -> Result<Vec<(char, Option<Id>)>, Errno> {
        let view = self.view(directory);
        let listing = self.volume().open_dir(Arc::clone(&directory.inode))?;
        let mut names = Vec::new();
        let mut more = Ok(true);
        while more == Ok(true) {
            let from = names.len() as u64;
            let take = |_, named: &gluster_client::DirEntry| {
                assert_eq!(named.name.len(), 1, "{} is listed", named.name.escape_ascii());
                names.push((
                    char::from(named.name[0]),
                    self.distribution().inode_of_entry(named).map(|inode| id(&inode.gfid)),
                ));
                true
            };
            more = self.volume().read_dir(&self.caller, &listing, from, take).await;
        }
        self.volume().close_dir(&listing).await;
        more?;
        // Without leases a listing comes from one brick, and nothing marks a brick that has lost names in a power cut.
        if self.world().had_power_cut && self.world().injects_faults {
            return Ok(names);
        }
        let view = view();
        for name in FILES.into_iter().chain(DIRECTORIES) {
            let key = Key::Name(directory.id(), name);
            match names.iter().find(|(other, _)| *other == name) {
                Some((_, Some(value))) => self.observe("readdir", key, view, *value),
                Some(_) => {
                    let world = self.world();
                    assert!(
                        world.history.possible(key, view) != [NOTHING]
                            || world
                                .history
                                .possible(key, View::since(0))
                                .iter()
                                .any(|former| world.may_come_back(key, *former)),
                        "readdir has {key:?}"
                    );
                }
                None if !self.world().may_be_half_healed(key, view) => {
                    self.observe("readdir", key, view, NOTHING)
                }
                None => {}
            }
        }
        Ok(names)
    }
}
