//! drbdadm's subcommands and their properties.

use clap::ValueEnum;

use crate::drbdsetup::verbs::{self, ExtraOption, ValueForm};

/// A drbdadm subcommand. Within each [`Group`], the order is that of drbd-utils' listing.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum Verb {
    /// Create resources, attach their disks and connect; skips what is already done
    Up,
    /// Disconnect, detach and remove resources
    Down,
    /// Attach the backing devices
    Attach,
    /// Detach the backing devices
    Detach,
    /// Connect to the peer
    Connect,
    /// Disconnect from the peer
    Disconnect,
    /// Promote this node to Primary
    Primary,
    /// Demote this node to Secondary
    Secondary,
    /// Apply configuration changes to running resources
    Adjust,
    /// Like adjust, with progress output
    AdjustWithProgress,
    /// Wait for the peers to connect, up to the timeouts in the startup section
    WaitConnect,
    /// Like wait-connect for all resources; at a terminal, `yes` aborts the wait
    WaitConInt,
    /// Print the local and the peer's role
    Role,
    /// Print the connection state
    Cstate,
    /// Print the local and the peer's disk state
    Dstate,
    /// Print the state of resources.
    Status,
    /// Print the configuration as parsed
    Dump,
    /// Print the configuration as XML
    DumpXml,
    /// Change options of attached disks: `disk-options --c-max-rate=10M r0`.
    DiskOptions,
    /// Change options of connections: `net-options --ping-timeout=9 r0`.
    NetOptions,
    /// Change options of resources.
    ResourceOptions,
    /// Pause a resync.
    PauseSync,
    /// Resume a paused resync
    ResumeSync,
    /// Mark the local data as Outdated
    Outdate,
    /// Discard the local data and resync everything from the peer
    Invalidate,
    /// Discard the peer's data and resync everything to it
    InvalidateRemote,
    /// Compare both disks block by block and mark the differences as out of sync
    Verify,
    /// Grow to the size of the disks, or set a size: `resize --size=10G r0`
    Resize,
    /// Create new meta-data
    CreateMd,
    /// Print the generation identifiers with explanations
    ShowGi,
    /// Print generation identifiers.
    GetGi,
    /// Print the meta-data of a detached device
    DumpMd,
    /// Apply the activity log to the bitmap after a crash; attach does this automatically
    ApplyAl,
    /// Erase the meta-data
    WipeMd,
    /// List the commands for scripts, handlers and experts
    HiddenCommands,
    /// For scripts: only check the configuration
    ShNop,
    /// For scripts: print the names of this node's resources on one line
    ShResources,
    /// For scripts: print resource names
    ShResource,
    /// For scripts: print the kernel module's parameters
    ShModParms,
    /// For scripts: print the DRBD device paths
    ShDev,
    /// For scripts: print a volume's udev properties
    ShUdev,
    /// For scripts: print the minor numbers
    ShMinor,
    /// For scripts: print the backing devices
    ShLlDev,
    /// For scripts: print the meta-data devices
    ShMdDev,
    /// For scripts: print the meta-data indexes
    ShMdIdx,
    /// For scripts: print the local IP addresses
    ShIp,
    /// For scripts: print the lower resources of stacked resources
    ShLrOf,
    /// For scripts: promote if `become-primary-on` names this node or both
    ShBPri,
    /// For scripts: print the configuration and state as shell variables
    ShStatus,
    /// For scripts: start DRBD Proxy (not supported)
    ProxyUp,
    /// For scripts: stop DRBD Proxy (not supported)
    ProxyDown,
    /// For scripts: create empty resources
    NewResource,
    /// Run the handler for: a resync to this node is about to start
    BeforeResyncTarget,
    /// Run the handler for: a resync to this node has finished
    AfterResyncTarget,
    /// Run the handler for: a resync from this node is about to start
    BeforeResyncSource,
    /// Run the handler for: a Primary has lost access to UpToDate data
    PriOnInconDegr,
    /// Run the handler for: a Primary has lost the automatic split brain recovery
    PriLostAfterSb,
    /// Run the handler for: the peer is unreachable and must be fenced
    FencePeer,
    /// Run the handler for: the fenced peer is in sync again
    UnfencePeer,
    /// Run the handler for: the backing device has reported an I/O error
    LocalIoError,
    /// Run the handler for: a Primary would have to become the sync target
    PriLost,
    /// Run the handler for: a split brain was detected
    InitialSplitBrain,
    /// Run the handler for: a split brain could not be resolved automatically
    SplitBrain,
    /// Run the handler for: an online verify has found differences
    OutOfSync,
    /// Create the minors of volumes
    #[value(alias = "sh-new-minor")]
    NewMinor,
    /// Suspend I/O
    SuspendIo,
    /// Resume I/O, regardless of what suspended it
    ResumeIo,
    /// Set the generation identifiers of a detached device: `set-gi r0/0 CURRENT:BITMAP:…`
    SetGi,
    /// Start a new data generation
    NewCurrentUuid,
    /// After disks have grown: resize attached volumes, and move the internal meta-data of detached ones
    CheckResize,
}

/// The section of the help in which a command is listed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Group {
    /// Everyday commands, listed by `drbdadm help`.
    General,
    /// Commands for shell scripts.
    Scripts,
    /// Commands that the daemon calls to run handlers.
    Daemon,
    /// Low-level commands for experts.
    Experts,
}

const FORCE: ExtraOption =
    ExtraOption { name: "force", form: ValueForm::YesNo, help: "Do not ask for confirmation" };
const JSON: ExtraOption =
    ExtraOption { name: "json", form: ValueForm::Bare, help: "Print JSON in the format of DRBD 9" };
const STAGE_OPTIONS: &[ExtraOption] = &[
    ExtraOption { name: "skip-disk", form: ValueForm::Bare, help: "Do not change disks" },
    ExtraOption { name: "skip-net", form: ValueForm::Bare, help: "Do not change connections" },
    ExtraOption {
        name: "discard-my-data",
        form: ValueForm::YesNo,
        help: "After a split brain, discard this node's changes",
    },
];

impl Verb {
    /// The command's name on the command line.
    pub fn word(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Whether the command accepts `RESOURCE/VOLUME`.
    pub fn takes_volume(self) -> bool {
        !matches!(
            self,
            Self::Down
                | Self::Connect
                | Self::Disconnect
                | Self::Adjust
                | Self::AdjustWithProgress
                | Self::Status
                | Self::Dump
                | Self::DumpXml
                | Self::ShBPri
                | Self::NetOptions
                | Self::ResourceOptions
                | Self::NewResource
                | Self::ShResource
                | Self::ProxyUp
                | Self::ProxyDown
                | Self::FencePeer
                | Self::UnfencePeer
        )
    }

    /// Whether this drbdadm command must be given a single volume rather than a whole resource.
    pub fn needs_volume(self) -> bool {
        matches!(self, Self::SetGi | Self::ShUdev | Self::NewCurrentUuid)
            || (self.is_handler() && !matches!(self, Self::FencePeer | Self::UnfencePeer))
    }

    /// Whether the command runs one of the configuration's handlers.
    pub fn is_handler(self) -> bool {
        matches!(
            self,
            Self::BeforeResyncTarget
                | Self::AfterResyncTarget
                | Self::BeforeResyncSource
                | Self::PriOnInconDegr
                | Self::PriLostAfterSb
                | Self::FencePeer
                | Self::UnfencePeer
                | Self::LocalIoError
                | Self::PriLost
                | Self::InitialSplitBrain
                | Self::SplitBrain
                | Self::OutOfSync
        )
    }

    /// Whether the command applies to the whole configuration and ignores resource names.
    pub fn ignores_names(self) -> bool {
        matches!(self, Self::WaitConInt | Self::ShNop | Self::ShResources | Self::ShModParms | Self::ShStatus)
    }

    /// Whether the command prints the configuration, including other nodes' resources.
    pub fn is_dump(self) -> bool {
        matches!(self, Self::Dump | Self::DumpXml)
    }

    /// Whether the command can bring a resource into use, so that its configuration file must be registered
    /// for handlers.
    pub fn makes_minors(self) -> bool {
        self.is_adjust() || matches!(self, Self::Up | Self::NewMinor | Self::Attach | Self::Connect)
    }

    /// Whether the command is `adjust` or `adjust-with-progress`.
    pub fn is_adjust(self) -> bool {
        matches!(self, Self::Adjust | Self::AdjustWithProgress)
    }

    /// Whether the command passes shared secrets to the daemon.
    pub fn uses_secrets(self) -> bool {
        self.verifies_addresses() && !self.is_dump()
    }

    /// Whether the command accepts `--config-to-test`.
    pub fn tests_configurations(self) -> bool {
        self.is_dump() || self == Self::ShNop
    }

    /// Whether the command checks that this machine has the configured local address.
    pub fn verifies_addresses(self) -> bool {
        matches!(
            self,
            Self::Up | Self::Connect | Self::Adjust | Self::AdjustWithProgress | Self::Dump | Self::DumpXml
        )
    }

    /// The section of the help that lists the command.
    pub fn group(self) -> Group {
        match self {
            _ if self.is_handler() => Group::Daemon,
            Self::NewMinor
            | Self::SuspendIo
            | Self::ResumeIo
            | Self::SetGi
            | Self::NewCurrentUuid
            | Self::CheckResize => Group::Experts,
            Self::NewResource | Self::ProxyUp | Self::ProxyDown => Group::Scripts,
            _ if self.word().starts_with("sh-") => Group::Scripts,
            _ => Group::General,
        }
    }

    /// The command's one-line description.
    pub fn help(self) -> String {
        let value = self.to_possible_value();
        value.and_then(|value| value.get_help().map(ToString::to_string)).unwrap_or_default()
    }

    /// The drbdsetup command whose drbd.conf options this command accepts and passes on.
    pub fn setup(self) -> Option<&'static verbs::Verb> {
        match self {
            Self::CheckResize => verbs::find("resize"),
            Self::Attach
            | Self::DiskOptions
            | Self::Detach
            | Self::Connect
            | Self::NetOptions
            | Self::Disconnect
            | Self::ResourceOptions
            | Self::Primary
            | Self::NewCurrentUuid
            | Self::Resize
            | Self::Verify => verbs::find(&self.word()),
            Self::CreateMd => Some(&verbs::CREATE_MD),
            _ => None,
        }
    }

    /// The command's options that are not drbd.conf options.
    pub fn extras(self) -> impl Iterator<Item = &'static ExtraOption> {
        let own: &[ExtraOption] = match self {
            Self::Status => &[JSON],
            Self::Up | Self::Adjust | Self::AdjustWithProgress => STAGE_OPTIONS,
            Self::CreateMd | Self::WipeMd | Self::SetGi | Self::DumpMd | Self::ApplyAl => &[FORCE],
            _ => &[],
        };
        let handed = self.setup().map_or(&[][..], |setup| setup.extras);
        own.iter().chain(handed).filter(|extra| extra.name != "set-defaults")
    }
}
