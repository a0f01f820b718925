//! The jobs of the engine: the state that each may use, and the jobs that each may call.
//!
//! A job is a type that borrows state from the [`Resource`] for the length of one call. There are two kinds:
//!
//! - A *leaf* borrows only what it needs, and is declared beside its methods. It cannot lose the connection, drop a
//!   disk or change a state, and leaves that to its caller.
//! - A *coordinator* can cause any of these, and they can continue any other work. So the coordinators call each
//!   other in cycles, and each must borrow everything. The table in this module limits them instead.
//!
//! Every coordinator uses the context, the devices and the connection. Of the other state it sees what its row lists
//! under `uses`; the rest is private to this module, and only passed on. It has an accessor for each job under
//! `calls`, and the compiler reports one that is unused.

use crate::admin::fencing::Fencing;
use crate::admin::handlers::HandlerRunner;
use crate::admin::roles::RoleChanges;
use crate::admin::running_handlers::Handlers;
use crate::connection::Connection;
use crate::context::Context;
use crate::devices::Devices;
use crate::metadata::md_sync::MetadataWriter;
use crate::metadata::rotation::UuidRotator;
use crate::metadata::waiters::DurableWaiters;
use crate::request::epoch_flush::EpochFlusher;
use crate::request::flush::Flusher;
use crate::request::read::Reader;
use crate::resource::Resource;
use crate::state::suspension::Suspension;
use crate::state::sync_handshake::SyncHandshake;

/// The type of a part of the resource's state, by its field name.
macro_rules! part {
    (suspension) => {
        Suspension
    };
    (waiters) => {
        DurableWaiters
    };
    (handlers) => {
        Handlers
    };
    (role_changes) => {
        RoleChanges
    };
    (fencing) => {
        Fencing
    };
}

/// Creates a job from the state that `$from` owns or has borrowed.
macro_rules! lend {
    ($from:ident, HandlerRunner) => {
        HandlerRunner {
            ctx: &mut $from.ctx,
            devices: &$from.devices,
            connection: &$from.connection,
            handlers: &mut $from.handlers,
        }
    };
    ($from:ident, MetadataWriter) => {
        MetadataWriter { ctx: &mut $from.ctx, devices: &mut $from.devices, waiters: &mut $from.waiters }
    };
    ($from:ident, UuidRotator) => {
        UuidRotator { ctx: &mut $from.ctx, devices: &mut $from.devices, waiters: &mut $from.waiters }
    };
    ($from:ident, Flusher) => {
        Flusher {
            ctx: &mut $from.ctx,
            devices: &mut $from.devices,
            connection: &mut $from.connection,
            suspension: &$from.suspension,
        }
    };
    ($from:ident, EpochFlusher) => {
        EpochFlusher { ctx: &mut $from.ctx, devices: &mut $from.devices, connection: &mut $from.connection }
    };
    ($from:ident, Reader) => {
        Reader {
            ctx: &mut $from.ctx,
            devices: &mut $from.devices,
            connection: &$from.connection,
            suspension: &$from.suspension,
        }
    };
    ($from:ident, SyncHandshake) => {
        SyncHandshake {
            ctx: &mut $from.ctx,
            devices: &mut $from.devices,
            connection: &$from.connection,
            handlers: &mut $from.handlers,
        }
    };
    ($from:ident, $coordinator:ident) => {
        $coordinator {
            ctx: &mut $from.ctx,
            devices: &mut $from.devices,
            connection: &mut $from.connection,
            suspension: &mut $from.suspension,
            waiters: &mut $from.waiters,
            handlers: &mut $from.handlers,
            role_changes: &mut $from.role_changes,
            fencing: &mut $from.fencing,
        }
    };
}

/// Gives `$caller` an accessor for each job that it may call.
macro_rules! calls {
    ($caller:ty => $($accessor:ident: $job:ident),*) => {
        impl $caller {
            $(pub(crate) fn $accessor(&mut self) -> $job<'_> {
                lend!(self, $job)
            })*
        }
    };
}

macro_rules! coordinators {
    ($(
        $(#[$doc:meta])*
        $name:ident {
            $(uses $($used:ident),*;)?
            passes $($passed:ident),*;
            calls $($accessor:ident: $job:ident),*;
        }
    )*) => {$(
        $(#[$doc])*
        pub(crate) struct $name<'a> {
            pub ctx: &'a mut Context,
            pub devices: &'a mut Devices,
            pub connection: &'a mut Connection,
            $($(pub $used: &'a mut part!($used),)*)?
            $($passed: &'a mut part!($passed),)*
        }

        calls! { $name<'_> => $($accessor: $job),* }
    )*};
}

calls! {
    Resource => activity_log_writer: ActivityLogWriter, commands: Commands, completions: Completions,
        congestion: Congestion, connector: Connector, disk_failures: DiskFailures,
        epoch_flusher: EpochFlusher, fencer: Fencer, flusher: Flusher, metadata_writer: MetadataWriter,
        peer_reader: PeerReader, peer_writer: PeerWriter, receiver: Receiver, resizer: Resizer,
        resync_commands: ResyncCommands, resync_starter: ResyncStarter, roles: Roles, submitter: Submitter,
        suspender: Suspender, teardown: Teardown, timeouts: Timeouts, volume_jobs: VolumeJobs, writer: Writer
}

calls! {
    UuidRotator<'_> => metadata_writer: MetadataWriter
}

calls! {
    SyncHandshake<'_> => handler_runner: HandlerRunner
}

coordinators! {
    /// Dispatches administrative commands.
    Commands {
        uses suspension;
        passes waiters, handlers, role_changes, fencing;
        calls attacher: Attacher, connector: Connector, detacher: Detacher, disconnector: Disconnector,
            fencer: Fencer, net_settings: NetSettings, resizer: Resizer, resync_commands: ResyncCommands,
            roles: Roles, suspender: Suspender, verify_commands: VerifyCommands;
    }

    /// Attaches a disk.
    Attacher {
        uses suspension;
        passes waiters, handlers, role_changes, fencing;
        calls metadata_writer: MetadataWriter, resizer: Resizer, transitions: Transitions,
            uuid_rotator: UuidRotator;
    }

    /// Detaches a disk on command, with the peer's consent.
    Detacher {
        passes suspension, waiters, handlers, role_changes, fencing;
        calls disk_failures: DiskFailures, metadata_writer: MetadataWriter;
    }

    /// Promotes and demotes volumes.
    Roles {
        uses role_changes, fencing;
        passes suspension, waiters, handlers;
        calls fencer: Fencer, flusher: Flusher, metadata_writer: MetadataWriter, transitions: Transitions,
            uuid_rotator: UuidRotator;
    }

    /// Applies the `fencing` policy to a lost peer.
    Fencer {
        uses suspension, role_changes, fencing;
        passes waiters, handlers;
        calls handler_runner: HandlerRunner, metadata_writer: MetadataWriter, roles: Roles,
            suspender: Suspender, transitions: Transitions;
    }

    /// Changes the net options, on command or at the peer's request.
    NetSettings {
        passes suspension, waiters, handlers, role_changes, fencing;
        calls teardown: Teardown;
    }

    /// Opens the sockets, and runs the handshake on them.
    Connector {
        passes suspension, waiters, handlers, role_changes, fencing;
        calls teardown: Teardown, transitions: Transitions;
    }

    /// Dispatches received packets.
    Receiver {
        passes suspension, waiters, handlers, role_changes, fencing;
        calls connector: Connector, disconnector: Disconnector, flusher: Flusher, net_settings: NetSettings,
            peer_reader: PeerReader, peer_writer: PeerWriter, reader: Reader, resizer: Resizer,
            resync_starter: ResyncStarter, state_exchange: StateExchange, state_requests: StateRequests,
            teardown: Teardown, volume_jobs: VolumeJobs, writer: Writer;
    }

    /// Runs the connection's timers.
    Timeouts {
        passes suspension, waiters, handlers, role_changes, fencing;
        calls connector: Connector, teardown: Teardown, writer: Writer;
    }

    /// Applies `on-congestion`.
    Congestion {
        passes suspension, waiters, handlers, role_changes, fencing;
        calls flusher: Flusher, resync_starter: ResyncStarter, teardown: Teardown, transitions: Transitions;
    }

    /// Ends the connection with the peer's consent.
    Disconnector {
        passes suspension, waiters, handlers, role_changes, fencing;
        calls teardown: Teardown, transitions: Transitions;
    }

    /// Drops the connection, and cleans up what was in flight on it.
    Teardown {
        passes suspension, waiters, handlers, role_changes, fencing;
        calls connector: Connector, detacher: Detacher, epoch_flusher: EpochFlusher, fencer: Fencer,
            flusher: Flusher, peer_reader: PeerReader, peer_writer: PeerWriter, reader: Reader, roles: Roles,
            suspender: Suspender, volume_jobs: VolumeJobs, writer: Writer;
    }

    /// Changes the state of a volume, with all side effects.
    Transitions {
        uses suspension;
        passes waiters, handlers, role_changes, fencing;
        calls disk_failures: DiskFailures, handler_runner: HandlerRunner, metadata_writer: MetadataWriter,
            resizer: Resizer, resync_starter: ResyncStarter, suspender: Suspender, uuid_rotator: UuidRotator,
            volume_jobs: VolumeJobs;
    }

    /// Handles the peer's UUIDs and state.
    StateExchange {
        uses suspension, waiters;
        passes handlers, role_changes, fencing;
        calls disk_failures: DiskFailures, suspender: Suspender, sync_handshake: SyncHandshake,
            teardown: Teardown, transitions: Transitions, uuid_rotator: UuidRotator, volume_jobs: VolumeJobs;
    }

    /// Handles the requests and replies of state changes that need the other node's consent.
    StateRequests {
        uses role_changes;
        passes suspension, waiters, handlers, fencing;
        calls detacher: Detacher, disconnector: Disconnector, metadata_writer: MetadataWriter,
            resync_commands: ResyncCommands, roles: Roles, transitions: Transitions,
            verify_commands: VerifyCommands;
    }

    /// Suspends and resumes application I/O.
    Suspender {
        uses suspension, role_changes;
        passes waiters, handlers, fencing;
        calls flusher: Flusher, metadata_writer: MetadataWriter, uuid_rotator: UuidRotator, writer: Writer;
    }

    /// Queues application requests, and starts them in order.
    Submitter {
        uses suspension, waiters;
        passes handlers, role_changes, fencing;
        calls flusher: Flusher, reader: Reader, writer: Writer;
    }

    /// Takes application writes to both disks, and completes them.
    Writer {
        uses suspension, waiters;
        passes handlers, role_changes, fencing;
        calls congestion: Congestion, disk_failures: DiskFailures, locks: Locks, teardown: Teardown,
            volume_jobs: VolumeJobs;
    }

    /// Applies the peer's writes.
    PeerWriter {
        passes suspension, waiters, handlers, role_changes, fencing;
        calls disk_failures: DiskFailures, locks: Locks, metadata_writer: MetadataWriter, teardown: Teardown;
    }

    /// Serves the peer's reads.
    PeerReader {
        passes suspension, waiters, handlers, role_changes, fencing;
        calls disk_failures: DiskFailures, locks: Locks, teardown: Teardown, volume_jobs: VolumeJobs;
    }

    /// Continues the operations that waited for a range lock, the resync gate or the activity log.
    Locks {
        passes suspension, waiters, handlers, role_changes, fencing;
        calls peer_reader: PeerReader, peer_writer: PeerWriter, volume_jobs: VolumeJobs, writer: Writer;
    }

    /// Dispatches the completions of disk operations and handlers.
    Completions {
        uses waiters;
        passes suspension, handlers, role_changes, fencing;
        calls activity_log_writer: ActivityLogWriter, detacher: Detacher, disk_failures: DiskFailures,
            epoch_flusher: EpochFlusher, fencer: Fencer, flusher: Flusher, handler_runner: HandlerRunner,
            locks: Locks, metadata_writer: MetadataWriter, peer_reader: PeerReader, peer_writer: PeerWriter,
            reader: Reader, resizer: Resizer, resync_starter: ResyncStarter, state_requests: StateRequests,
            volume_jobs: VolumeJobs, writer: Writer;
    }

    /// Applies `on-io-error` and `disk-timeout`, and drops disks.
    DiskFailures {
        uses suspension;
        passes waiters, handlers, role_changes, fencing;
        calls completions: Completions, handler_runner: HandlerRunner, locks: Locks, teardown: Teardown,
            transitions: Transitions, volume_jobs: VolumeJobs, writer: Writer;
    }

    /// Writes activity log transactions.
    ActivityLogWriter {
        passes suspension, waiters, handlers, role_changes, fencing;
        calls disk_failures: DiskFailures, locks: Locks;
    }

    /// Negotiates and changes the size of a volume.
    Resizer {
        passes suspension, waiters, handlers, role_changes, fencing;
        calls disk_failures: DiskFailures, resync_starter: ResyncStarter, teardown: Teardown,
            transitions: Transitions;
    }

    /// Handles the commands that start, pause or skip a resync.
    ResyncCommands {
        uses role_changes;
        passes suspension, waiters, handlers, fencing;
        calls metadata_writer: MetadataWriter, transitions: Transitions, uuid_rotator: UuidRotator;
    }

    /// Exchanges the bitmaps and the sync UUID, and starts a resync.
    ResyncStarter {
        passes suspension, waiters, handlers, role_changes, fencing;
        calls disk_failures: DiskFailures, handler_runner: HandlerRunner, metadata_writer: MetadataWriter,
            teardown: Teardown, transitions: Transitions, volume_jobs: VolumeJobs;
    }

    /// Handles the `verify` command.
    VerifyCommands {
        uses role_changes;
        passes suspension, waiters, handlers, fencing;
        calls transitions: Transitions;
    }

    /// Runs the steps of a resync or verify, and their follow-ups.
    VolumeJobs {
        passes suspension, waiters, handlers, role_changes, fencing;
        calls disk_failures: DiskFailures, fencer: Fencer, handler_runner: HandlerRunner, locks: Locks,
            peer_reader: PeerReader, teardown: Teardown, transitions: Transitions;
    }
}
