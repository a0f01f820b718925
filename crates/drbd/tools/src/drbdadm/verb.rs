//! What drbdadm can do.

use clap::ValueEnum;

use crate::drbdsetup::verbs::{self, Extra, Form};

/// What drbdadm can do. Those of a group stand in the order in which the original lists them.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum Verb {
    /// Create resources, attach their disks and connect; skips what is already done
    Up,
    /// Disconnect, detach and remove resources
    Down,
    /// Attach the lower-level devices.
    Attach,
    /// Detach the lower-level devices.
    Detach,
    /// Connect to the peer
    Connect,
    /// Disconnect from the peer
    Disconnect,
    /// Become primary.
    Primary,
    /// Become secondary.
    Secondary,
    /// Apply configuration changes to running resources
    Adjust,
    /// Like adjust, with progress output
    AdjustWithProgress,
    /// Wait until the peers have appeared, as long as the startup section says.
    WaitConnect,
    /// Like wait-connect for all resources; at a terminal, `yes` aborts the wait
    WaitConInt,
    /// Print our role and the peer's.
    Role,
    /// Print the state of the connection.
    Cstate,
    /// Print the state of our disk and of the peer's.
    Dstate,
    /// Print the state of resources.
    Status,
    /// Print the configuration as it is understood.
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
    /// Declare the data of this node no longer current.
    Outdate,
    /// Discard the local data and resync everything from the peer
    Invalidate,
    /// Discard the peer's data and resync everything to it
    InvalidateRemote,
    /// Compare both disks block by block, and mark what differs.
    Verify,
    /// Grow to the size of the disks, or set a size: `resize --size=10G r0`
    Resize,
    /// Write fresh meta-data.
    CreateMd,
    /// Print generation identifiers and what they mean.
    ShowGi,
    /// Print generation identifiers.
    GetGi,
    /// Print the meta-data of a device that is not in use.
    DumpMd,
    /// Mark what the activity log says may differ, after a crash. Attaching does it by itself.
    ApplyAl,
    /// Remove the meta-data.
    WipeMd,
    /// List the commands that are for scripts.
    HiddenCommands,
    /// For scripts: check the configuration.
    ShNop,
    /// For scripts: names of this node's resources, in one line.
    ShResources,
    /// For scripts: names of resources.
    ShResource,
    /// For scripts: what the module would be loaded with.
    ShModParms,
    /// For scripts: devices.
    ShDev,
    /// For scripts: what udev asks of a volume.
    ShUdev,
    /// For scripts: minors.
    ShMinor,
    /// For scripts: lower-level devices.
    ShLlDev,
    /// For scripts: devices of the meta-data.
    ShMdDev,
    /// For scripts: places on them.
    ShMdIdx,
    /// For scripts: our addresses.
    ShIp,
    /// For scripts: the resources below stacked ones.
    ShLrOf,
    /// For scripts: become primary if `become-primary-on` names this node, or both.
    ShBPri,
    /// For scripts: configuration and state as variables of a shell.
    ShStatus,
    /// For scripts: DRBD Proxy, which is not part of this program.
    ProxyUp,
    /// For scripts: the same.
    ProxyDown,
    /// For scripts: make resources, and nothing of them.
    NewResource,
    /// Run the handler for it: a resync to this node will begin.
    BeforeResyncTarget,
    /// Run the handler for it: a resync to this node has ended.
    AfterResyncTarget,
    /// Run the handler for it: a resync from this node will begin.
    BeforeResyncSource,
    /// Run the handler for it: a primary has lost the last current data.
    PriOnInconDegr,
    /// Run the handler for it: a primary has lost a split brain.
    PriLostAfterSb,
    /// Run the handler for it: the peer is lost and must be kept from becoming primary.
    FencePeer,
    /// Run the handler for it: the peer is equal again.
    UnfencePeer,
    /// Run the handler for it: the lower-level device has failed.
    LocalIoError,
    /// Run the handler for it: a primary must become the target of a resync.
    PriLost,
    /// Run the handler for it: both nodes have written alone.
    InitialSplitBrain,
    /// Run the handler for it: both have, and no policy solves it.
    SplitBrain,
    /// Run the handler for it: an online verify has found differences.
    OutOfSync,
    /// Make volumes.
    #[value(alias = "sh-new-minor")]
    NewMinor,
    /// Suspend I/O
    SuspendIo,
    /// Resume I/O, whatever suspended it
    ResumeIo,
    /// Set generation identifiers of a device that is not in use: `set-gi r0/0 CURRENT:BITMAP:…`.
    SetGi,
    /// Start a new data generation
    NewCurrentUuid,
    /// After disks have grown: resize what is in use, else move internal meta-data to the new end.
    CheckResize,
}

/// Whom a command is for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Group {
    /// People.
    Everybody,
    /// Scripts.
    Scripts,
    /// The daemon: it has the configuration's handlers run by them.
    Daemon,
    /// People who know what they do.
    Experts,
}

const FORCE: Extra = Extra { name: "force", form: Form::YesNo, help: "Do it without asking" };
const JSON: Extra = Extra { name: "json", form: Form::Bare, help: "JSON in the form of DRBD 9" };
const TO_STAGES: &[Extra] = &[
    Extra { name: "skip-disk", form: Form::Bare, help: "Leave disks as they are" },
    Extra { name: "skip-net", form: Form::Bare, help: "Leave connections as they are" },
    Extra {
        name: "discard-my-data",
        form: Form::YesNo,
        help: "After a split brain, give up what was written on this node",
    },
];

impl Verb {
    /// The word for it.
    pub fn word(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Whether `RES/VOL` makes sense.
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

    /// Whether one volume must be named.
    pub fn needs_volume(self) -> bool {
        matches!(self, Self::SetGi | Self::ShUdev | Self::NewCurrentUuid)
            || (self.is_handler() && !matches!(self, Self::FencePeer | Self::UnfencePeer))
    }

    /// Whether it runs one of the configuration's handlers.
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

    /// Whether it is about everything in the configuration, whatever names follow.
    pub fn ignores_names(self) -> bool {
        matches!(self, Self::WaitConInt | Self::ShNop | Self::ShResources | Self::ShModParms | Self::ShStatus)
    }

    /// Whether it prints the configuration, that of other nodes too.
    pub fn is_dump(self) -> bool {
        matches!(self, Self::Dump | Self::DumpXml)
    }

    /// Whether it brings something into use.
    pub fn makes_minors(self) -> bool {
        self.is_adjust() || matches!(self, Self::Up | Self::NewMinor | Self::Attach | Self::Connect)
    }

    /// Whether what is in use is brought into line.
    pub fn is_adjust(self) -> bool {
        matches!(self, Self::Adjust | Self::AdjustWithProgress)
    }

    /// Whether the secrets of the configuration are handed on.
    pub fn uses_secrets(self) -> bool {
        self.verifies_addresses() && !self.is_dump()
    }

    /// Whether a file to test may come with it.
    pub fn tests_configurations(self) -> bool {
        self.is_dump() || self == Self::ShNop
    }

    /// Whether our address must be one of this machine's.
    pub fn verifies_addresses(self) -> bool {
        matches!(
            self,
            Self::Up | Self::Connect | Self::Adjust | Self::AdjustWithProgress | Self::Dump | Self::DumpXml
        )
    }

    /// Whom it is for.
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
            _ => Group::Everybody,
        }
    }

    /// What it does, in a line.
    pub fn help(self) -> String {
        let value = self.to_possible_value();
        value.and_then(|value| value.get_help().map(ToString::to_string)).unwrap_or_default()
    }

    /// The command of drbdsetup whose options of drbd.conf it takes and hands on.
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

    /// Its other options.
    pub fn extras(self) -> impl Iterator<Item = &'static Extra> {
        let own: &[Extra] = match self {
            Self::Status => &[JSON],
            Self::Up | Self::Adjust | Self::AdjustWithProgress => TO_STAGES,
            Self::CreateMd | Self::WipeMd | Self::SetGi | Self::DumpMd | Self::ApplyAl => &[FORCE],
            _ => &[],
        };
        let handed = self.setup().map_or(&[][..], |setup| setup.extras);
        own.iter().chain(handed).filter(|extra| extra.name != "set-defaults")
    }
}
