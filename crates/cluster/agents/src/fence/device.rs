//! A fence device of the CIB: a fence agent, its parameters, and the `pcmk_*` parameters that say how to use it.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use cluster_model::{Attributes, host_map};

use super::{FenceError, execute};
use crate::metadata::{Metadata, of_fence_agent};

/// The actions that have `pcmk_ACTION_action`, `_timeout` and `_retries`.
const ACTIONS: [&str; 6] = ["reboot", "off", "on", "list", "monitor", "status"];
/// These succeed without fencing a node.
const HARMLESS_ACTIONS: [&str; 8] =
    ["on", "status", "monitor", "list", "list-status", "metadata", "manpage", "validate-all"];
const GENERAL_PARAMETERS: [&str; 11] = [
    "pcmk_host_list",
    "pcmk_host_map",
    "pcmk_host_check",
    "pcmk_host_argument",
    "pcmk_delay_base",
    "pcmk_delay_max",
    "pcmk_action_limit",
    "provides",
    "stonith-timeout",
    "hostlist",
    "action",
];

/// Pacemaker's default for `pcmk_ACTION_retries`, which counts the first attempt too.
const ATTEMPTS: u32 = 2;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// An action is not repeated once it has used this share of its timeout.
const RETRY_SHARE: f64 = 0.7;
/// The exit status of `status` for a port that is off.
const STATUS_OFF: i32 = 2;

/// The parameters that the cluster reads, and the agent does not get.
pub fn cluster_parameters() -> Vec<String> {
    let of_action =
        |action: &str| ["action", "timeout", "retries"].map(|kind| format!("pcmk_{action}_{kind}"));
    GENERAL_PARAMETERS.map(str::to_owned).into_iter().chain(ACTIONS.into_iter().flat_map(of_action)).collect()
}

/// Why a device must not be used.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum DeviceError {
    #[error("`{0}` is not a parameter of fence devices")]
    UnknownParameter(String),
    #[error("{name} must be {expected}")]
    InvalidValue { name: String, expected: &'static str },
    #[error("the action `{0}` succeeds without fencing the node")]
    HarmlessAction(String),
    #[error("it would act on the same port for every node; add pcmk_host_list")]
    NoHostList,
}

/// How to learn which nodes a device can fence (`pcmk_host_check`).
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum HostCheck {
    /// `none`: it can fence all.
    All,
    /// Names in lower case.
    StaticList(BTreeSet<String>),
    DynamicList,
    Status,
    /// Nothing is configured. The device's list counts if it gives one.
    Unspecified,
}

impl HostCheck {
    /// Whether the configuration alone shows that the device cannot fence `node`.
    pub fn excludes(&self, node: &str) -> bool {
        matches!(self, Self::StaticList(names) if !names.contains(&node.to_ascii_lowercase()))
    }
}

/// *Invariant:* a successful `reboot` or `off` has run an action that fences, on a port that belongs to the target.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Device {
    id: String,
    program: PathBuf,
    /// All parameters, including the cluster's.
    parameters: Attributes,
    ports: BTreeMap<String, String>,
    host_check: HostCheck,
    /// The ids of the SBD disks that the target is known to read.
    read_disks: BTreeSet<String>,
}

impl Device {
    /// # Errors
    /// If the parameters leave any doubt that the device would fence the right node.
    pub fn new(id: &str, program: &Path, parameters: &Attributes) -> Result<Self, DeviceError> {
        let invalid = |name: &str, expected| DeviceError::InvalidValue { name: name.to_owned(), expected };
        let known = cluster_parameters();
        for (name, value) in parameters {
            if name.to_ascii_lowercase().starts_with("pcmk") && !known.contains(name) {
                return Err(DeviceError::UnknownParameter(name.clone()));
            }
            if name.contains(['\n', '=']) || value.trim_end().contains('\n') {
                return Err(invalid(name, "a single line"));
            }
        }
        let get = |name: &str| parameters.get(name).map(String::as_str);
        let map = get("pcmk_host_map");
        let ports = host_map::parse(map.unwrap_or_default())
            .ok_or_else(|| invalid("pcmk_host_map", "a list such as a:1;b:2,3"))?;
        let list = get("pcmk_host_list").or(get("hostlist"));
        let mut listed = host_map::names(list.unwrap_or_default());
        listed.extend(ports.keys().cloned());
        let is_listed = list.or(map).is_some();
        let mut device = Self {
            id: id.to_owned(),
            program: program.to_owned(),
            parameters: parameters.clone(),
            read_disks: BTreeSet::new(),
            ports,
            host_check: HostCheck::All,
        };
        let has_fixed_port = ["plug", "port", "uuid"].iter().any(|name| device.is_fixed(name));
        let check = get("pcmk_host_check").map(str::to_ascii_lowercase);
        let names_no_port = has_fixed_port || check.is_some() && device.host_argument().is_none();
        device.host_check = match check.as_deref() {
            Some("none") => HostCheck::All,
            Some("static-list") => HostCheck::StaticList(listed),
            None if is_listed => HostCheck::StaticList(listed),
            // The device's answer would not depend on the node.
            Some("dynamic-list" | "status") if names_no_port && is_listed => HostCheck::StaticList(listed),
            Some("dynamic-list" | "status") | None if names_no_port => return Err(DeviceError::NoHostList),
            Some("dynamic-list") => HostCheck::DynamicList,
            Some("status") => HostCheck::Status,
            Some(_) => return Err(invalid("pcmk_host_check", "static-list, dynamic-list, status or none")),
            None => HostCheck::Unspecified,
        };
        let is_harmless = |name: &&str| HARMLESS_ACTIONS.contains(&name.trim().to_ascii_lowercase().as_str());
        match ["reboot", "off"].into_iter().map(|action| device.action_name(action)).find(is_harmless) {
            Some(name) => Err(DeviceError::HarmlessAction(name.to_owned())),
            None => Ok(device),
        }
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    pub fn host_check(&self) -> &HostCheck {
        &self.host_check
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
    }

    fn duration(&self, name: &str) -> Option<Duration> {
        self.get(name).and_then(cluster_cib::duration).filter(|duration| !duration.is_zero())
    }

    fn is_fixed(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value != "dynamic")
    }

    /// `None` if the agent gives none.
    pub fn metadata(&self) -> Option<Metadata> {
        of_fence_agent(&self.program).ok()
    }

    /// What the agent calls a node.
    pub fn port<'a>(&'a self, node: &'a str) -> &'a str {
        self.ports.get(&node.to_ascii_lowercase()).map_or(node, String::as_str)
    }

    /// The port on which the agent acts for a node. A fixed one takes the place of the node's.
    pub fn addressed_port<'a>(&'a self, node: &'a str) -> &'a str {
        let fixed = ["plug", "port"].into_iter().find(|name| self.is_fixed(name));
        fixed.and_then(|name| self.get(name)).unwrap_or_else(|| self.port(node))
    }

    /// Whether the agent is `fence_sbd`.
    pub fn is_fence_sbd(&self) -> bool {
        self.program.ends_with("fence_sbd")
    }

    /// The parameter that lists the disks, and its separator, if this is an agent of SBD.
    fn sbd_parameter(&self) -> Option<(&'static str, &'static str)> {
        match self.program.file_name().and_then(OsStr::to_str)? {
            "fence_sbd" => Some(("devices", ",")),
            "fence_external_sbd" => Some(("sbd_device", ";")),
            _ => None,
        }
    }

    pub fn uses_sbd(&self) -> bool {
        self.sbd_parameter().is_some()
    }

    /// This device for a target that reads the SBD disks with the ids `read`. Unless it names disks, it gets those
    /// `in_use` on this node, because SBD's file may have been edited since sbd started.
    pub fn aimed_at_sbd_disks(&self, read: BTreeSet<String>, in_use: &[PathBuf]) -> Self {
        let mut device = self.clone();
        let Some((parameter, separator)) = self.sbd_parameter() else { return device };
        device.read_disks = read;
        if self.sbd_disks().is_empty() && !in_use.is_empty() {
            let paths = Vec::from_iter(in_use.iter().map(|path| path.display().to_string()));
            device.parameters.insert(parameter.to_owned(), paths.join(separator));
        }
        device
    }

    pub const fn read_disks(&self) -> &BTreeSet<String> {
        &self.read_disks
    }

    /// The disks that the parameters name, if this is an agent of SBD.
    pub fn sbd_disks(&self) -> Vec<PathBuf> {
        let Some((parameter, separator)) = self.sbd_parameter() else { return Vec::new() };
        let listed = self.get(parameter).unwrap_or_default().split(separator).map(str::trim);
        listed.filter(|path| !path.is_empty()).map(PathBuf::from).collect()
    }

    fn host_argument(&self) -> Option<&str> {
        let name = match self.get("pcmk_host_argument") {
            Some("none") => return None,
            Some(name) => name,
            None if self.is_fixed("plug") => return None,
            None => "port",
        };
        Some(name).filter(|name| !self.is_fixed(name))
    }

    fn action_name<'a>(&'a self, action: &'a str) -> &'a str {
        // The deprecated parameter `action` replaces both ways of fencing, unless it is the default.
        let legacy =
            self.get("action").filter(|name| *name != "reboot" && ["reboot", "off"].contains(&action));
        self.get(&format!("pcmk_{action}_action")).or(legacy).unwrap_or(action)
    }

    /// The shortest and the longest wait before fencing `node`.
    pub fn delay(&self, node: &str) -> (Duration, Duration) {
        let of_node = || {
            let delays = host_map::parse(self.get("pcmk_delay_base")?)?;
            cluster_cib::duration(delays.get(&node.to_ascii_lowercase())?)
        };
        let base = self.duration("pcmk_delay_base").or_else(of_node).unwrap_or_default();
        let max = self.duration("pcmk_delay_max").unwrap_or(base);
        (base.min(max), max)
    }

    /// `pcmk_ACTION_timeout`, or else `default`.
    pub fn timeout(&self, action: &str, default: Duration) -> Duration {
        self.duration(&format!("pcmk_{action}_timeout")).unwrap_or(default)
    }

    /// How many actions a node may run on the device at once (`pcmk_action_limit`).
    pub fn action_limit(&self) -> usize {
        match self.get("pcmk_action_limit").and_then(|limit| limit.parse::<i64>().ok()) {
            Some(limit) if limit != 0 => usize::try_from(limit).unwrap_or(usize::MAX),
            _ => 1,
        }
    }

    /// Runs `reboot`, `off` or `on` for a node. `timeout` applies unless the device has its own.
    ///
    /// # Errors
    /// If all attempts fail.
    pub fn act(
        &self,
        action: &str,
        node: &str,
        node_id: Option<u32>,
        timeout: Duration,
    ) -> Result<(), FenceError> {
        let metadata = self.metadata().unwrap_or_default();
        // A device that cuts a node off from its storage cannot reboot it.
        let cannot_reboot = metadata.action("reboot").is_none() && metadata.action("off").is_some();
        let action = if self.action_name(action) == "reboot" && cannot_reboot { "off" } else { action };
        let mut options = self.options(action, Some((node, &metadata)));
        if let Some(id) = node_id
            && metadata.parameter("nodeid").is_some()
        {
            options.entry("nodeid".to_owned()).or_insert_with(|| id.to_string());
        }
        self.retry(action, timeout, |left| execute(&self.program, Some(node), &options, left).map(drop))
    }

    /// Asks the device whether it works.
    ///
    /// # Errors
    /// If all attempts fail.
    pub fn monitor(&self, timeout: Duration) -> Result<(), FenceError> {
        let options = self.options("monitor", None);
        self.retry("monitor", timeout, |left| execute(&self.program, None, &options, left).map(drop))
    }

    /// The ports and aliases that the device lists, in lower case.
    ///
    /// # Errors
    /// If all attempts fail.
    pub fn list(&self, timeout: Duration) -> Result<BTreeSet<String>, FenceError> {
        let options = self.options("list", None);
        let text = self.retry("list", timeout, |left| execute(&self.program, None, &options, left))?;
        Ok(host_map::names(&text)
            .into_iter()
            .filter(|word| !["on", "off"].contains(&word.as_str()))
            .collect())
    }

    /// Asks for the state of a node's port.
    ///
    /// # Errors
    /// If the device reports neither on nor off.
    pub fn status(&self, node: &str, timeout: Duration) -> Result<(), FenceError> {
        let options = self.options("status", Some((node, &self.metadata().unwrap_or_default())));
        self.retry("status", timeout, |left| match execute(&self.program, Some(node), &options, left) {
            Err(FenceError::Failed { status, .. }) if status.code() == Some(STATUS_OFF) => Ok(()),
            result => result.map(drop),
        })
    }

    fn options(&self, action: &str, target: Option<(&str, &Metadata)>) -> Attributes {
        let mut options = self.parameters.clone();
        options.retain(|name, _| !name.starts_with("pcmk_") && !GENERAL_PARAMETERS.contains(&name.as_str()));
        options.retain(|name, value| value != "dynamic" || !["plug", "port"].contains(&name.as_str()));
        options.insert("action".to_owned(), self.action_name(action).to_owned());
        // That agent does not search `PATH`.
        if self.is_fence_sbd() && !Path::new("/usr/sbin/sbd").exists() {
            options
                .entry("sbd_path".to_owned())
                .or_insert_with(|| crate::tools::path("sbd").display().to_string());
        }
        if let Some(((node, metadata), name)) = target.zip(self.host_argument()) {
            let knows_only_plug =
                metadata.parameter("port").is_none() && metadata.parameter("plug").is_some();
            let name =
                if knows_only_plug && self.get("pcmk_host_argument").is_none() { "plug" } else { name };
            options.insert(name.to_owned(), self.port(node).to_owned());
        }
        options
    }

    fn retry<T>(
        &self,
        action: &str,
        timeout: Duration,
        attempt: impl Fn(Duration) -> Result<T, FenceError>,
    ) -> Result<T, FenceError> {
        let began = Instant::now();
        let timeout = self.timeout(action, timeout);
        let attempts: Option<u32> =
            self.get(&format!("pcmk_{action}_retries")).and_then(|text| text.parse().ok());
        let mut result = attempt(timeout);
        for _ in 1..attempts.unwrap_or(ATTEMPTS) {
            let has_time = began.elapsed() + RETRY_PAUSE < timeout.mul_f64(RETRY_SHARE);
            if !has_time || !matches!(result, Err(FenceError::Failed { .. })) {
                break;
            }
            std::thread::sleep(RETRY_PAUSE);
            result = attempt(timeout.saturating_sub(began.elapsed()));
        }
        result
    }
}
