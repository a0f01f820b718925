//! The steps that drbdadm executes. Each corresponds to one drbdsetup or drbdmeta call of drbd-utils, and can
//! be printed as that call.

use std::net::SocketAddr;
use std::path::PathBuf;

use drbd_api::admin::ConnectParams;
use drbd_conf::model::{Host, MetaDisk, Resource, Setting, Volume};
use drbd_conf::{effective, v9};

use super::setup_option::{SetupOption, shown_value};
use drbd_format::meta::Placement;

/// The `wait-connect` timeout of a stacked resource that does not set `connect-int`.
const STACKED_TIMEOUT_S: u32 = 20;

/// A volume of a resource on this host.
#[derive(Clone, Copy, Debug)]
pub struct VolumeRef<'c> {
    pub resource: &'c Resource,
    /// The volume as configured in this host's section.
    pub volume: &'c Volume,
}

impl<'c> VolumeRef<'c> {
    pub fn minor(self) -> u32 {
        self.volume.minor.map_or(0, |(minor, _)| minor)
    }

    pub fn device(self) -> String {
        self.volume.device.as_ref().map_or_else(|| format!("/dev/drbd{}", self.minor()), |d| d.text.clone())
    }

    /// The backing device, or `none` for a diskless volume.
    pub fn disk(self) -> &'c str {
        self.volume.disk.as_ref().map_or("none", |disk| &disk.text)
    }

    /// The device that holds the meta-data.
    pub fn meta_disk(self) -> &'c str {
        match &self.volume.meta_disk {
            Some(MetaDisk::Flexible(device) | MetaDisk::Indexed(device, _)) => &device.text,
            Some(MetaDisk::Internal) | None => self.disk(),
        }
    }

    /// The `wait-connect` timeout of a stacked volume, whose remote peer may be absent: twice `connect-int`.
    /// Returns `None` if the `startup` section applies, because the volume is not stacked or
    /// `stacked-timeouts` is set.
    pub fn stacked_timeout_s(self) -> Option<u32> {
        let mut hosts = self.resource.hosts.iter();
        let host = hosts.find(|host| host.volumes.iter().any(|volume| std::ptr::eq(volume, self.volume)))?;
        if !host.is_stacked() || self.resource.sections.stacked_timeouts {
            return None;
        }
        let is_set = self.resource.sections.net.iter().any(|setting| setting.option.name == "connect-int");
        let connect_int_s = effective::net_options(&self.resource.sections.net, "").connect_int_s;
        Some(if is_set { 2 * connect_int_s } else { STACKED_TIMEOUT_S })
    }

    /// The configured `size` option, as a slice of at most one setting.
    pub fn configured_size(self) -> &'c [Setting] {
        let options = &self.volume.disk_options;
        let at = options.iter().rposition(|setting| setting.option.name == "size");
        at.map_or(&[], |at| &options[at..=at])
    }

    /// Where the meta-data is placed on its device.
    pub fn placement(self) -> Placement {
        match &self.volume.meta_disk {
            Some(MetaDisk::Flexible(_)) => Placement::FlexExternal,
            Some(MetaDisk::Indexed(_, index)) => Placement::Indexed(*index),
            Some(MetaDisk::Internal) | None => Placement::Internal,
        }
    }

    /// The backing device, if the meta-data is on a different device.
    pub fn separate_data(self) -> Option<PathBuf> {
        (self.placement() != Placement::Internal && !self.volume.is_diskless())
            .then(|| PathBuf::from(self.disk()))
    }

    /// The meta-data index as a command-line word. drbdsetup and drbdmeta differ in their word for
    /// `flexible`.
    pub fn index_word(self, flexible: &str) -> String {
        match self.placement() {
            Placement::Internal => "internal".into(),
            Placement::FlexExternal => flexible.into(),
            Placement::Indexed(index) => index.to_string(),
        }
    }
}

/// The local and the peer's host section of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Endpoints<'c> {
    pub resource: &'c Resource,
    pub local: &'c Host,
    /// The peer's host section.
    pub peer: &'c Host,
}

impl Endpoints<'_> {
    fn words(&self) -> [String; 2] {
        [self.local, self.peer].map(|host| {
            host.address
                .as_ref()
                .map_or_else(String::new, |address| format!("{}:{address}", address.family()))
        })
    }
}

/// The optional sector range of an online verify.
#[derive(Clone, Copy, Debug)]
pub struct VerifyRange {
    pub start_sector: Option<u64>,
    /// The sector at which the online verify stops (`--stop`), if one was given.
    pub stop_sector: Option<u64>,
}

/// One drbdsetup or drbdmeta call.
#[derive(Clone, Debug)]
pub enum Step<'c> {
    NewResource(&'c Resource),
    NewMinor(VolumeRef<'c>),
    Attach(VolumeRef<'c>),
    /// Resets a volume's disk options to those in the configuration.
    DiskOptions(VolumeRef<'c>),
    /// Applies the command line's disk options on top of the running ones.
    ChangeDisk(VolumeRef<'c>, &'c [SetupOption]),
    /// Applies the command line's network options on top of the running ones.
    ChangeNet(Endpoints<'c>, &'c [SetupOption]),
    /// Applies the command line's resource options on top of the running ones.
    ChangeResource(&'c Resource, &'c [SetupOption]),
    /// Connects to the peer, with options that apply only to the next handshake.
    Connect(Endpoints<'c>, ConnectParams),
    /// Resets the resource options to those in the configuration.
    ResourceOptions(&'c Resource),
    /// Runs `detach` or `del-minor` on a minor that is no longer in the configuration.
    RemoveMinor(&'c Resource, u32, &'static str),
    /// Disconnects a connection whose addresses are no longer the configured ones. Holds the old local and
    /// peer address.
    DisconnectOld(&'c Resource, [SocketAddr; 2]),
    /// Resets the network options to those in the configuration.
    NetOptions(Endpoints<'c>),
    /// Disconnects from the peer. The boolean is `--force`, which skips asking the peer.
    Disconnect(Endpoints<'c>, bool),
    /// Detaches a volume's backing disk. The boolean is `--force`, which does not wait for the disk.
    Detach(VolumeRef<'c>, bool),
    /// Promotes a volume to Primary. The boolean is `--force`, which allows it without UpToDate data.
    Primary(VolumeRef<'c>, bool),
    Secondary(VolumeRef<'c>),
    Down(&'c Resource),
    Status(&'c Resource),
    /// Prints a state: `role`, `cstate`, `dstate`, `show-gi`, `get-gi` or `sh-status`.
    State(VolumeRef<'c>, &'static str),
    /// A drbdsetup command that takes only a minor, such as `pause-sync`, `outdate` or `invalidate`.
    Sync(VolumeRef<'c>, &'static str),
    /// Starts an online verify of the given range.
    Verify(VolumeRef<'c>, VerifyRange),
    /// Resizes a volume, with the options from the command line.
    Resize(VolumeRef<'c>, &'c [SetupOption]),
    /// Resizes an attached volume, or moves the meta-data of a detached one.
    CheckResize(VolumeRef<'c>, &'c [SetupOption]),
    /// Starts a new data generation. The flag is `--clear-bitmap`.
    NewCurrentUuid(VolumeRef<'c>, bool),
    WaitConnect(VolumeRef<'c>),
    /// Runs the named drbdmeta command. The flag is `--force`.
    Meta(VolumeRef<'c>, &'static str, bool),
    /// Creates meta-data, with the options from the command line. The flag is `--force`.
    CreateMd(VolumeRef<'c>, &'c [SetupOption], bool),
    /// Writes generation identifiers to the meta-data. The flag is `--force`.
    SetGi(VolumeRef<'c>, &'c str, bool),
}

impl<'c> Step<'c> {
    /// The DRBD resource that this drbdsetup or drbdmeta call applies to.
    pub fn resource(&self) -> &'c Resource {
        match self {
            Self::NewResource(resource)
            | Self::Down(resource)
            | Self::Status(resource)
            | Self::ResourceOptions(resource)
            | Self::RemoveMinor(resource, ..)
            | Self::DisconnectOld(resource, _)
            | Self::ChangeResource(resource, _) => resource,
            Self::Connect(ends, _)
            | Self::NetOptions(ends)
            | Self::ChangeNet(ends, _)
            | Self::Disconnect(ends, _) => ends.resource,
            Self::NewMinor(volume)
            | Self::Attach(volume)
            | Self::DiskOptions(volume)
            | Self::ChangeDisk(volume, _)
            | Self::Detach(volume, _)
            | Self::Primary(volume, _)
            | Self::Secondary(volume)
            | Self::State(volume, _)
            | Self::WaitConnect(volume)
            | Self::Sync(volume, _)
            | Self::NewCurrentUuid(volume, _)
            | Self::SetGi(volume, ..)
            | Self::CreateMd(volume, ..)
            | Self::Verify(volume, _)
            | Self::Resize(volume, _)
            | Self::CheckResize(volume, _)
            | Self::Meta(volume, ..) => volume.resource,
        }
    }

    /// The name of the step's object in error messages: a minor number or the resource's name.
    pub fn object(&self) -> String {
        match self {
            Self::NewResource(resource)
            | Self::Down(resource)
            | Self::Status(resource)
            | Self::ResourceOptions(resource)
            | Self::DisconnectOld(resource, _)
            | Self::ChangeResource(resource, _) => resource.name.text.clone(),
            Self::RemoveMinor(_, minor, _) => minor.to_string(),
            Self::Connect(ends, _)
            | Self::NetOptions(ends)
            | Self::ChangeNet(ends, _)
            | Self::Disconnect(ends, _) => ends.resource.name.text.clone(),
            Self::NewMinor(volume)
            | Self::Attach(volume)
            | Self::DiskOptions(volume)
            | Self::ChangeDisk(volume, _)
            | Self::Detach(volume, _)
            | Self::Primary(volume, _)
            | Self::Secondary(volume)
            | Self::State(volume, _)
            | Self::WaitConnect(volume)
            | Self::Sync(volume, _)
            | Self::Verify(volume, _)
            | Self::NewCurrentUuid(volume, _)
            | Self::Resize(volume, _)
            | Self::CheckResize(volume, _)
            | Self::SetGi(volume, ..)
            | Self::CreateMd(volume, ..)
            | Self::Meta(volume, ..) => volume.minor().to_string(),
        }
    }

    fn is_for_drbdmeta(&self) -> bool {
        matches!(self, Self::Meta(..) | Self::SetGi(..) | Self::CreateMd(..))
    }

    /// The drbdsetup or drbdmeta subcommand of this step.
    pub fn verb(&self) -> String {
        let line = self.line("");
        let at = if self.is_for_drbdmeta() { 5 } else { 1 };
        line.split(' ').nth(at).unwrap_or_default().to_owned()
    }

    /// The drbdsetup or drbdmeta command line that drbd-utils would run for this call on the host `node`,
    /// escaped for a shell.
    pub fn line(&self, node: &str) -> String {
        let program = if self.is_for_drbdmeta() { "drbdmeta" } else { "drbdsetup-84" };
        let mut words = vec![program.to_owned()];
        let mut push = |parts: &[&str]| words.extend(parts.iter().map(|&part| part.to_owned()));
        let option_words = |settings: &[Setting]| -> Vec<String> {
            // drbdsetup has no options of DRBD 9, whose accepted values change nothing.
            let known = settings.iter().filter(|setting| v9::options::find(setting.option.name).is_none());
            known.map(|setting| option_word(setting, node)).collect()
        };
        match self {
            Self::NewResource(resource) => {
                push(&["new-resource", &resource.name.text]);
                words.extend(option_words(&resource.sections.options));
            }
            Self::NewMinor(of) => {
                let minor = of.minor().to_string();
                let volume = of.volume.number.to_string();
                push(&["new-minor", &of.resource.name.text, &minor, &volume]);
            }
            Self::Attach(of) => {
                let minor = of.minor().to_string();
                push(&["attach", &minor, of.disk(), of.meta_disk(), &of.index_word("flexible")]);
                words.extend(option_words(&of.volume.disk_options));
            }
            Self::DiskOptions(of) => {
                push(&["disk-options", &of.minor().to_string(), "--set-defaults"]);
                words.extend(option_words(&of.volume.disk_options));
            }
            Self::ChangeDisk(of, setup) => {
                push(&["disk-options", &of.minor().to_string()]);
                words.extend(setup.iter().map(SetupOption::word));
            }
            Self::ChangeNet(ends, setup) => {
                push(&["net-options"]);
                words.extend(ends.words());
                words.extend(setup.iter().map(SetupOption::word));
            }
            Self::ChangeResource(resource, setup) => {
                push(&["resource-options", &resource.name.text]);
                words.extend(setup.iter().map(SetupOption::word));
            }
            Self::ResourceOptions(resource) => {
                push(&["resource-options", &resource.name.text, "--set-defaults"]);
                words.extend(option_words(&resource.sections.options));
            }
            Self::RemoveMinor(_, minor, verb) => push(&[verb, &minor.to_string()]),
            Self::DisconnectOld(_, addresses) => {
                push(&["disconnect"]);
                let family = |address: &SocketAddr| if address.is_ipv4() { "ipv4" } else { "ipv6" };
                words.extend(addresses.iter().map(|address| format!("{}:{address}", family(address))));
            }
            Self::Connect(ends, connect_params) => {
                push(&["connect", &ends.resource.name.text]);
                words.extend(ends.words());
                words.extend(option_words(&ends.resource.sections.net));
                words.extend(connect_params.tentative.then(|| "--tentative".to_owned()));
                words.extend(connect_params.discard_my_data.then(|| "--discard-my-data".to_owned()));
            }
            Self::NetOptions(ends) => {
                push(&["net-options"]);
                words.extend(ends.words());
                words.push("--set-defaults".into());
                words.extend(option_words(&ends.resource.sections.net));
            }
            Self::Disconnect(ends, force) => {
                push(&["disconnect"]);
                words.extend(ends.words());
                words.extend(force.then(|| "--force".to_owned()));
            }
            Self::Detach(of, force) => {
                push(&["detach", &of.minor().to_string()]);
                words.extend(force.then(|| "--force".to_owned()));
            }
            Self::Primary(of, force) => {
                push(&["primary", &of.minor().to_string()]);
                words.extend(force.then(|| "--force".to_owned()));
            }
            Self::Secondary(of) => push(&["secondary", &of.minor().to_string()]),
            Self::Down(resource) => push(&["down", &resource.name.text]),
            Self::Status(resource) => push(&["status", &resource.name.text]),
            Self::Verify(of, bounds) => {
                push(&["verify", &of.minor().to_string()]);
                let bounds = [("start", bounds.start_sector), ("stop", bounds.stop_sector)];
                words.extend(bounds.iter().filter_map(|(name, at)| Some(format!("--{name}={}", (*at)?))));
            }
            Self::Resize(of, setup) | Self::CheckResize(of, setup) => {
                push(&["resize", &of.minor().to_string()]);
                words.extend(option_words(of.configured_size()));
                words.extend(setup.iter().map(SetupOption::word));
            }
            Self::NewCurrentUuid(of, clear_bitmap) => {
                push(&["new-current-uuid", &of.minor().to_string()]);
                words.extend(clear_bitmap.then(|| "--clear-bitmap".to_owned()));
            }
            Self::State(of, verb) | Self::Sync(of, verb) => push(&[verb, &of.minor().to_string()]),
            Self::WaitConnect(of) => {
                push(&["wait-connect", &of.minor().to_string()]);
                if let Some(seconds) = of.stacked_timeout_s() {
                    push(&["--wfc-timeout", &seconds.to_string()]);
                    return shell_line(&words);
                }
                words.extend(option_words(&of.resource.sections.startup));
            }
            Self::SetGi(of, text, force) => {
                let minor = of.minor().to_string();
                let index = of.index_word("flex-external");
                push(&[&minor, "v08", of.meta_disk(), &index, "set-gi"]);
                words.extend((!text.is_empty()).then(|| (*text).to_owned()));
                words.extend(force.then(|| "--force".to_owned()));
            }
            Self::CreateMd(of, setup, force) => {
                let minor = of.minor().to_string();
                let index = of.index_word("flex-external");
                push(&[&minor, "v08", of.meta_disk(), &index, "create-md"]);
                words.extend(setup.iter().map(SetupOption::word));
                words.extend(force.then(|| "--force".to_owned()));
            }
            Self::Meta(of, verb, force) => {
                let minor = of.minor().to_string();
                let index = of.index_word("flex-external");
                push(&[&minor, "v08", of.meta_disk(), &index, verb]);
                words.extend(force.then(|| "--force".to_owned()));
            }
        }
        shell_line(&words)
    }
}

fn shell_line(words: &[String]) -> String {
    words.iter().map(|word| shell_escaped(word)).collect::<Vec<_>>().join(" ")
}

fn option_word(setting: &Setting, node: &str) -> String {
    format!("--{}={}", setting.option.name, effective::discard_node(shown_value(setting), node))
}

/// Escapes shell metacharacters with backslashes, as drbd-utils does when it prints a call.
pub fn shell_escaped(word: &str) -> String {
    let mut escaped = String::with_capacity(word.len());
    for c in word.chars() {
        let is_plain =
            c.is_ascii_alphanumeric() || matches!(c, '%' | '+' | '-' | '.' | '/' | ':' | '=' | '@' | '_');
        if !is_plain {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}
