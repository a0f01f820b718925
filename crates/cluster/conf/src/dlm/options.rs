//! The table of `dlm_controld`'s options. Each is valid both in dlm.conf and on the command line.

use std::time::Duration;

use support::{Risk, Support};

use super::DlmSettings;

/// The form of an option's value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DlmValue {
    /// 0 or 1, and 1 if it is left out.
    Flag,
    /// 0 or 1.
    Switch,
    Number,
    /// `tcp`, `sctp` or `detect` in any case, or 0 to 2 for them.
    Protocol,
}

/// A row of the table of options.
#[derive(Debug)]
pub struct DlmOption {
    name: &'static str,
    letter: Option<char>,
    value: DlmValue,
    effect: Effect,
}

#[derive(Debug)]
enum Effect {
    /// The help text, and how the value is stored.
    Implemented(&'static str, fn(&mut DlmSettings, u32)),
    None(&'static str),
    /// The only value that is accepted, and the missing feature.
    Only(u32, &'static str),
}

const fn row(name: &'static str, letter: Option<char>, value: DlmValue, effect: Effect) -> DlmOption {
    DlmOption { name, letter, value, effect }
}

const OWNERSHIP_ONLY: Effect = Effect::None("it applies only with plock_ownership=1");

/// All options of `dlm_controld` 4.2.
#[rustfmt::skip]
pub const DLM_OPTIONS: &[DlmOption] = {
    use DlmValue::{Flag, Number, Protocol, Switch};
    use Effect::{Implemented, Only};
    &[
        row("daemon_debug", Some('D'), Flag, Implemented("Log every group message. On the command line, also stay in the foreground", |s, v| s.daemon_debug = v != 0)),
        row("foreground", None, Flag, Implemented("Stay in the foreground", |s, v| s.foreground = v != 0)),
        row("debug_logfile", Some('L'), Flag, Implemented("Log every group message", |s, v| s.debug_logfile = v != 0)),
        row("plock_debug", Some('P'), Flag, Implemented("Log every group message, also those for POSIX locks", |s, v| s.plock_debug = v != 0)),
        row("log_debug", Some('K'), Flag, Effect::None("it is for the kernel's DLM, which is not used")),
        row("timewarn", None, Number, Effect::None("it is for the kernel's DLM, which is not used")),
        row("protocol", Some('r'), Protocol, Implemented("The DLM's transport: tcp, or detect (default), which is refused if Corosync has an rrp_mode other than none. SCTP is unsupported", |s, v| s.is_tcp_forced = v != 0)),
        row("port", Some('R'), Number, Implemented("The DLM's TCP port (default 21064)", |s, v| s.port = v as u16)),
        row("bind_all", None, Number, Only(0, "the DLM listens only on the address of Corosync's first link")),
        row("mark", None, Number, Only(0, "the DLM's sockets are not marked")),
        row("enable_fscontrol", None, Switch, Only(0, "there is no gfs_controld or ocfs2_controld")),
        row("enable_plock", Some('p'), Switch, Only(1, "POSIX locks cannot be turned off")),
        row("plock_rate_limit", Some('l'), Number, Only(0, "the rate of POSIX lock operations is not limited")),
        row("plock_ownership", Some('o'), Switch, Only(0, "POSIX locks are always replicated to all members")),
        row("drop_resources_time", Some('t'), Number, OWNERSHIP_ONLY),
        row("drop_resources_count", Some('c'), Number, OWNERSHIP_ONLY),
        row("drop_resources_age", Some('a'), Number, OWNERSHIP_ONLY),
        row("post_join_delay", Some('j'), Number, Implemented("Seconds after a node has joined before any is fenced (default 30)", |s, v| s.post_join_delay = Duration::from_secs(v.into()))),
        row("enable_fencing", Some('f'), Switch, Implemented("Fence a failed node before its locks are given away (default 1)", |s, v| s.enable_fencing = v != 0)),
        row("enable_concurrent_fencing", None, Switch, Implemented("Fence several nodes at a time (default 0)", |s, v| s.enable_concurrent_fencing = v != 0)),
        row("enable_startup_fencing", Some('s'), Switch, Implemented("Fence the nodes that have not been seen since the cluster started (default 1)", |s, v| s.enable_startup_fencing = v != 0)),
        row("repeat_failed_fencing", None, Switch, Implemented("Try again when all members have failed to fence a node (default 1)", |s, v| s.repeat_failed_fencing = v != 0)),
        row("enable_quorum_fencing", Some('q'), Switch, Implemented("Fence only with quorum (default 1)", |s, v| s.enable_quorum_fencing = v != 0)),
        row("enable_quorum_lockspace", None, Switch, Implemented("Start lockspaces only with quorum (default 1)", |s, v| s.enable_quorum_lockspace = v != 0)),
        row("enable_helper", None, Switch, Effect::None("the helper runs lvmlockd's commands, which this node answers with exit status 127")),
    ]
};

impl DlmOption {
    pub(super) fn find(name: &str) -> Option<&'static Self> {
        DLM_OPTIONS.iter().find(|option| option.name == name)
    }

    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The letter of the short form on the command line.
    pub fn letter(&self) -> Option<char> {
        self.letter
    }

    pub fn value(&self) -> DlmValue {
        self.value
    }

    /// Text for `--help` and the manual page: what the option does, or why it does nothing or is refused.
    pub fn description(&self) -> String {
        match self.effect {
            Effect::Implemented(help, _) => help.to_owned(),
            Effect::None(why) => Support::NoEffect(why).to_string(),
            Effect::Only(value, why) => {
                format!("{} Accepted value: {value}", Support::Unsupported(Risk::Unsafe, why))
            }
        }
    }

    pub(super) fn apply(&self, text: Option<&str>, settings: &mut DlmSettings) -> Result<(), String> {
        let name = self.name;
        let text = text.map(str::to_ascii_lowercase);
        let value: u32 = match (self.value, text.as_deref()) {
            (DlmValue::Flag, None) | (DlmValue::Protocol, Some("tcp" | "0")) => 1,
            (_, None) => return Err(format!("`{name}` needs a value")),
            (DlmValue::Protocol, Some("detect" | "2")) => 0,
            (DlmValue::Protocol, Some("sctp" | "1")) => {
                return Err("protocol=sctp is unsupported: the DLM uses TCP; set protocol=tcp on all nodes"
                    .to_owned());
            }
            (DlmValue::Protocol, Some(text)) => {
                return Err(format!("`{name}` is tcp or detect, not `{text}`"));
            }
            (kind, Some(text)) => {
                let (min, max): (u32, u32) = match kind {
                    DlmValue::Number if name == "port" => (1, u16::MAX.into()),
                    DlmValue::Number => (0, u32::MAX),
                    _ => (0, 1),
                };
                let number: Option<u32> = match text.strip_prefix("0x") {
                    Some(digits) => u32::from_str_radix(digits, 16).ok(),
                    None => text.parse().ok(),
                };
                number
                    .filter(|number| (min..=max).contains(number))
                    .ok_or_else(|| format!("`{name}` is a number from {min} to {max}, not `{text}`"))?
            }
        };
        match self.effect {
            Effect::Implemented(_, store) => store(settings, value),
            Effect::Only(accepted, why) if value != accepted => {
                return Err(format!(
                    "{name}={value} is unsupported: {why}; set it to {accepted} on all nodes"
                ));
            }
            Effect::Only(..) | Effect::None(_) => {}
        }
        Ok(())
    }
}
