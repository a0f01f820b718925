//! The RPC service of `glusterfsd` (`protocol/server`): authenticates clients and passes their requests to a
//! [`Brick`].

mod access;
mod brick_ops;
mod grace;
mod groups;
mod handshake;
#[cfg(test)]
mod hostile;
mod monitor;
mod quotad;
mod report;
mod scrubbing;
mod slots;
mod snapshots;
mod statistics_file;
mod status;
mod throughput;
mod volfile;

use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use gluster_brick::{Brick, Client, ClientId, Payload, PendingReply, Upcall};
use gluster_format::fop::Request;
use gluster_format::handshake::{Done, SetLockVersion, SetLockVersionReply, SetVolume};
use gluster_format::program::{self, Fop};
use gluster_format::rpc::{AcceptError, Call, Caller};
use gluster_format::xdr::{Reader, Xdr};
use gluster_format::{lease, ping_timeout};
use jiff::Timestamp;

use gluster_rpc::{Connection, Outcome, ProgramTable, Server, Service, TlsConfig};

use access::Origin;
pub use access::{Access, Squash};
use grace::PingTimeout;
use slots::Slots;
pub use slots::{BrickSlot, Loader};
use status::PendingCalls;
pub use volfile::Export;

/// The RPC programs that DUMP lists, under upstream's names.
const OFFER: ProgramTable = ProgramTable(&[
    ("GlusterFS 4.x v1", program::FOP),
    ("GF-DUMP", program::DUMP),
    ("GlusterFS Handshake", program::HANDSHAKE),
]);

/// Serves one or more bricks on one port. A connection selects its brick with SETVOLUME, and may send file
/// operations only afterwards.
pub struct BrickService {
    bricks: Slots,
    /// The `process-uuid`, by which clients notice that the brick has restarted.
    process: String,
    server: OnceLock<Weak<Server<Self>>>,
}

/// The state of one client connection.
pub struct Session {
    client: Client,
    /// The brick that the client selected. Set by a successful SETVOLUME.
    binding: OnceLock<Binding>,
    /// The highest op-version that the client supports.
    op_version: OnceLock<i64>,
    pending: PendingCalls,
    ping_timeout: PingTimeout,
    /// Keeps one call's reply from overtaking the recalls that another call has yet to send.
    renewing: parking_lot::Mutex<()>,
}

/// The brick that a client connection selected with SETVOLUME, and what that handshake established about the
/// client.
struct Binding {
    number: usize,
    brick: Arc<Brick>,
    /// The client logged in with the volume's password, so it runs on a server of the pool.
    is_trusted: bool,
    /// Whether the client negotiated Lockstep's protocol extension for leases, which let it cache metadata
    /// and bundle requests into one call.
    has_leases: bool,
    /// The directory of the volume that the client has mounted: `/`, except for a subdirectory mount.
    directory: Vec<u8>,
}

impl Session {
    fn uses(&self, number: usize) -> bool {
        self.binding.get().is_some_and(|binding| binding.number == number)
    }
}

impl BrickService {
    /// Creates the service for these bricks. With a `loader`, more can be attached. `process` is the
    /// `process-uuid` to report to clients.
    ///
    /// # Errors
    /// If the bricks' TLS options differ.
    pub fn new(bricks: Vec<BrickSlot>, loader: Option<Loader>, process: String) -> anyhow::Result<Self> {
        anyhow::ensure!(
            bricks
                .windows(2)
                .all(|pair| pair[0].export.access_policy().tls == pair[1].export.access_policy().tls),
            "the volfiles have different TLS options, so their bricks cannot share a port"
        );
        Ok(Self { bricks: Slots::new(bricks, loader), process, server: OnceLock::new() })
    }

    /// Returns the client connections that chose this process's brick with index `number` in their SETVOLUME
    /// handshake.
    fn connections_to(&self, number: usize) -> Vec<Arc<Connection<Session>>> {
        let server = self.server.get().and_then(Weak::upgrade);
        let mut all = server.map(|server| server.connections()).unwrap_or_default();
        all.retain(|connection| connection.session().uses(number));
        all
    }

    /// Applies a changed volfile to a brick, and disconnects the clients that it no longer admits.
    ///
    /// # Errors
    /// If the volfile is invalid or describes a different brick.
    fn reload(&self, number: usize, text: &str, host: &str) -> anyhow::Result<()> {
        let (new, options, policy) = Export::from_volfile(text, host)?;
        let BrickSlot { export, .. } = &self.bricks[number];
        anyhow::ensure!(
            (&new.name, new.volume_id) == (&export.name, export.volume_id),
            "the volfile now describes brick {}, but this process serves {}",
            options.directory.display(),
            export.name
        );
        if let Some(brick) = self.bricks[number].brick() {
            brick.set_policy(policy)?;
        }
        let terms = new.access_policy();
        export.set_access_policy(Arc::clone(&terms));
        for connection in self.connections_to(number) {
            let Some(binding) = connection.session().binding.get() else { continue };
            if binding.has_leases && terms.maps_callers() {
                tracing::info!(
                    "disconnecting client {} at {:?}: leases are unavailable with mapped credentials",
                    connection.id,
                    connection.peer
                );
                connection.close();
            }
            if !terms.access.admits_from(&Origin::of(&connection), binding.is_trusted, &binding.directory) {
                tracing::info!(
                    "disconnecting client {} at {:?}: the access rules no longer admit it",
                    connection.id,
                    connection.peer
                );
                connection.close();
            }
        }
        Ok(())
    }

    /// Registers the server through which replies to blocked calls and upcalls are sent.
    pub fn set_server(&self, server: &Arc<Server<Self>>) {
        let _ = self.server.set(Arc::downgrade(server));
    }

    /// Writes a statedump for each brick to the `path` in `default`'s glusterdump.options, to its
    /// `statedump-path` or else to `default`, named as upstream does: `PATH.PID.dump.TIME`.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn write_statedumps(&self, default: &Path) -> io::Result<()> {
        let settings = std::fs::read_to_string(default.join("glusterdump.options")).unwrap_or_default();
        let chosen = settings.lines().find_map(|line| line.strip_prefix("path=")).map(Path::new);
        let now = Timestamp::now();
        let time = now.strftime("%F %T.%6f +0000");
        for (number, entry) in self.bricks.iter().enumerate() {
            let (served, Some(brick)) = (&entry.export, entry.brick()) else { continue };
            let mut text = format!("DUMP-START-TIME: {time}\n\n[xlator.protocol.server.{}]\n", served.name);
            for connection in self.connections_to(number) {
                let peer = connection.peer.map(|peer| peer.to_string()).unwrap_or_default();
                text += &format!("conn.{}.identifier={peer}\n", connection.id);
            }
            text += &format!("\n{}DUMP-END-TIME: {time}\n", brick.statedump());
            let name = served.name.trim_start_matches('/').replace('/', "-");
            let name = format!("{name}.{}.dump.{}", std::process::id(), now.as_second());
            // The process's umask is 0, so the mode must be explicit.
            let mut options = std::fs::File::options();
            options.write(true).create(true).truncate(true).mode(0o600);
            let policy = served.access_policy();
            let directory = chosen.or(policy.statedump_directory.as_deref()).unwrap_or(default);
            options.open(directory.join(name))?.write_all(text.as_bytes())?;
        }
        Ok(())
    }

    fn send_unblocked(&self, unblocked: Vec<PendingReply>) {
        if let Some(server) = self.server.get().and_then(Weak::upgrade) {
            for PendingReply { client, xid, reply } in unblocked {
                if let Some(connection) = server.connection(client.0) {
                    connection.session().pending.end(xid);
                }
                server.reply(client.0, xid, &reply);
            }
        }
    }

    /// Sends upcalls, which have no reply. Drops those for disconnected clients.
    fn send_upcalls(&self, upcalls: Vec<Upcall>) {
        let Some(server) = self.server.get().and_then(Weak::upgrade) else { return };
        for Upcall { client, procedure, arguments } in upcalls {
            if let Some(connection) = server.connection(client.0) {
                connection.notify(procedure, &arguments);
            }
        }
    }

    fn serve_fop(&self, connection: &Connection<Session>, call: &Call<'_>, mut from: Reader<'_>) -> Outcome {
        let session = connection.session();
        let binding = session.binding.get().filter(|_| connection.is_identified());
        let Some(Binding { number, brick, is_trusted, .. }) = binding else {
            return Outcome::ProtocolViolation("sent a file operation before SETVOLUME".into());
        };
        let Some(procedure) = Fop::of(call.procedure.2) else {
            return Outcome::Rejected(AcceptError::Procedure);
        };
        let request = match Request::read(procedure, &mut from) {
            Ok(request) => request,
            Err(error) => {
                tracing::warn!(
                    "rejected a malformed request from client {} at {:?}: {error}",
                    connection.id,
                    connection.peer
                );
                return Outcome::Rejected(AcceptError::Arguments);
            }
        };
        let default_caller = Caller::default();
        let caller = call.caller.as_ref().unwrap_or(&default_caller);
        let mapped = self.bricks[*number].export.access_policy().map(caller, *is_trusted);
        let caller = mapped.as_ref().unwrap_or(caller);
        let origin = gluster_brick::Call { caller, client: &session.client };
        let started = Instant::now();
        let answer = brick.serve(&origin, call.xid, &request, from.rest());
        brick.record_call(&request, &answer, started.elapsed());
        tracing::trace!("{request:?}: {answer:?}");
        self.deliver(answer)
    }

    fn serve_compound(&self, connection: &Connection<Session>, call: &Call<'_>, arguments: &[u8]) -> Outcome {
        let session = connection.session();
        let Some(Binding { brick, has_leases: true, .. }) = session.binding.get() else {
            return Outcome::ProtocolViolation("sent a compound call without negotiating leases".into());
        };
        let default_caller = Caller::default();
        let origin = gluster_brick::Call {
            caller: call.caller.as_ref().unwrap_or(&default_caller),
            client: &session.client,
        };
        {
            let _order = session.renewing.lock();
            self.send_upcalls(brick.renew_leases(&session.client));
        }
        let (answer, failure) = brick.serve_compound(&origin, call.xid, arguments);
        let outcome = self.deliver(answer);
        failure.map_or(outcome, |reason| Outcome::ProtocolViolation(reason.to_string()))
    }

    fn deliver(&self, answer: gluster_brick::Response) -> Outcome {
        self.send_unblocked(answer.unblocked);
        self.send_upcalls(answer.upcalls);
        answer.reply.map_or(Outcome::Later, |reply| match answer.payload {
            Payload::Bytes(bytes) => Outcome::Reply(reply, bytes),
            Payload::Pages(pipe, length) => Outcome::Spliced(reply, pipe, length),
        })
    }
}

impl Service for BrickService {
    type Session = Session;

    /// The largest RPC record accepted from a client that has not authenticated. It is enough for SETVOLUME,
    /// whose dictionary has about twenty pairs.
    const UNIDENTIFIED_RECORD_BYTES_MAX: usize = 16 << 10;

    /// The bricks share one port, and start with equal TLS options.
    fn tls(&self) -> Option<Arc<TlsConfig>> {
        self.bricks.served().find_map(|slot| slot.export.access_policy().tls.clone())
    }

    fn connected(&self, connection: &Connection<Session>) -> Session {
        Session {
            client: Client::new(ClientId(connection.id)),
            binding: OnceLock::new(),
            op_version: OnceLock::new(),
            pending: PendingCalls::default(),
            ping_timeout: PingTimeout::default(),
            renewing: parking_lot::Mutex::default(),
        }
    }

    fn call(&self, connection: &Arc<Connection<Session>>, call: &Call<'_>, mut from: Reader<'_>) -> Outcome {
        let (program, version, procedure) = call.procedure;
        let pending = &connection.session().pending;
        let served = match ((program, version), procedure) {
            (program::FOP, _) => return pending.track(call, || self.serve_fop(connection, call, from)),
            _ if call.procedure == lease::COMPOUND => {
                return pending.track(call, || self.serve_compound(connection, call, from.rest()));
            }
            _ if call.procedure == ping_timeout::UPDATE => u32::read(&mut from).map(|seconds| {
                if let Some(binding) = connection.session().binding.get() {
                    grace::set_ping_timeout(connection, &binding.brick, seconds.into());
                }
                encode(&Done::default())
            }),
            (program::BRICK, procedure) if connection.peer.is_none() => {
                return self.serve_brick_op(procedure, from);
            }
            (program::DUMP, 1) => Ok(OFFER.dump()),
            (program::DUMP, 2) | (program::HANDSHAKE, 3) => Ok(encode(&Done::default())),
            (program::HANDSHAKE, 1) => {
                SetVolume::read(&mut from).and_then(|request| self.set_volume(connection, &request))
            }
            (program::HANDSHAKE, 4) => SetLockVersion::read(&mut from).map(|request| {
                encode(&SetLockVersionReply { version: request.version, ..Default::default() })
            }),
            _ => return Outcome::Rejected(OFFER.rejection(program, version)),
        };
        match served {
            Ok(results) => Outcome::Reply(results, Vec::new()),
            Err(error) => Outcome::ProtocolViolation(error.to_string()),
        }
    }

    /// The inodes of a lock or a change have usually just been looked up, so that it needs no disk access.
    fn is_brief(&self, call: &Call<'_>, mut arguments: Reader<'_>) -> bool {
        let procedure = match call.procedure {
            lease::COMPOUND => {
                lease::Compound::read(&mut arguments).ok().and_then(|compound| compound.procedure)
            }
            (number, _, procedure) => Fop::of(procedure).filter(|_| number == program::FOP.0),
        };
        matches!(
            procedure,
            Some(
                Fop::Create
                    | Fop::MkDir
                    | Fop::Unlink
                    | Fop::RmDir
                    | Fop::SetAttr
                    | Fop::Lease
                    | Fop::InodeLk
                    | Fop::FInodeLk
                    | Fop::EntryLk
                    | Fop::Release
                    | Fop::ReleaseDir
            )
        )
    }

    fn disconnected(&self, connection: &Connection<Session>) {
        let session = connection.session();
        if let Some(binding) = session.binding.get() {
            self.begin_grace(&binding.brick, connection);
            self.send_unblocked(binding.brick.release_client(&session.client));
        }
    }
}

fn encode<'a>(value: &impl Xdr<'a>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(256);
    value.write(&mut bytes);
    bytes
}
