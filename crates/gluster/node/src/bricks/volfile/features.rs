//! Reads the options of file-level WORM, mandatory locking, bitrot detection and the debugging translators.

use std::time::Duration;

use gluster_brick::{
    BitrotPolicy, DebugPolicy, DelayPolicy, ErrorPolicy, Fault, MandatoryPolicy, Operations, RetentionPolicy,
    TracePolicy,
};
use gluster_conf::options::{boolean, seconds};
use gluster_format::bitrot::{FREQUENCIES, THROTTLES};
use gluster_format::volfile::Volume;
use rustix::io::Errno;

use super::{LOCKS, VolfileError, parsed, percent};

const BITROT: &str = "features/bitrot-stub";
const DELAY_GEN: &str = "debug/delay-gen";
const ERROR_GEN: &str = "debug/error-gen";
const TRACE: &str = "debug/trace";
const WORM: &str = "features/worm";

/// The values of `error-no`, apart from `GF_ERROR_SHORT_WRITE`.
const ERRORS: [(&str, Errno); 25] = [
    ("ENOENT", Errno::NOENT),
    ("ENOTDIR", Errno::NOTDIR),
    ("ENAMETOOLONG", Errno::NAMETOOLONG),
    ("EACCES", Errno::ACCESS),
    ("EBADF", Errno::BADF),
    ("EFAULT", Errno::FAULT),
    ("ENOMEM", Errno::NOMEM),
    ("EINVAL", Errno::INVAL),
    ("EIO", Errno::IO),
    ("EEXIST", Errno::EXIST),
    ("ENOSPC", Errno::NOSPC),
    ("EPERM", Errno::PERM),
    ("EROFS", Errno::ROFS),
    ("EBUSY", Errno::BUSY),
    ("EISDIR", Errno::ISDIR),
    ("ENOTEMPTY", Errno::NOTEMPTY),
    ("EMLINK", Errno::MLINK),
    ("ENODEV", Errno::NODEV),
    ("EXDEV", Errno::XDEV),
    ("EMFILE", Errno::MFILE),
    ("ENFILE", Errno::NFILE),
    ("ENOSYS", Errno::NOSYS),
    ("EINTR", Errno::INTR),
    ("EFBIG", Errno::FBIG),
    ("EAGAIN", Errno::AGAIN),
];

pub fn retention(volumes: &[Volume]) -> Result<Option<RetentionPolicy>, VolfileError> {
    if parsed(volumes, WORM, "worm-file-level", boolean)? != Some(true) {
        return Ok(None);
    }
    let defaults = RetentionPolicy::default();
    Ok(Some(RetentionPolicy {
        period_s: parsed(volumes, WORM, "default-retention-period", seconds)?.unwrap_or(defaults.period_s),
        commit_period_s: parsed(volumes, WORM, "auto-commit-period", seconds)?
            .unwrap_or(defaults.commit_period_s),
        is_enterprise: parsed(volumes, WORM, "retention-mode", |mode| Some(mode != "relax"))?
            .unwrap_or(defaults.is_enterprise),
        is_deletable: parsed(volumes, WORM, "worm-files-deletable", boolean)?
            .unwrap_or(defaults.is_deletable),
    }))
}

pub fn mandatory_locking(volumes: &[Volume]) -> Result<Option<MandatoryPolicy>, VolfileError> {
    let mode = parsed(volumes, LOCKS, "mandatory-locking", |mode| Some(mode.to_owned()))?;
    let allows_fencing = parsed(volumes, LOCKS, "enforce-mandatory-lock", boolean)? == Some(true);
    let mode = mode.filter(|mode| mode == "forced" || mode == "optimal");
    Ok(mode.map(|mode| MandatoryPolicy { is_forced: mode == "forced", allows_fencing }))
}

pub fn bitrot(volumes: &[Volume]) -> Result<Option<BitrotPolicy>, VolfileError> {
    let has_data = volumes.iter().all(|volume| volume.kind != "features/arbiter");
    if !has_data || parsed(volumes, BITROT, "bitrot", boolean)? != Some(true) {
        return Ok(None);
    }
    // GlusterFS stores a value as it was typed, which may be abbreviated.
    fn named<T: Copy>(table: &[(&str, T)], name: &str) -> Option<T> {
        table.iter().find(|(known, _)| !name.is_empty() && known.starts_with(name)).map(|(_, value)| *value)
    }
    let delay = |value: &str| value.parse::<i64>().ok().map(|s| Duration::from_secs(s.max(0) as u64));
    let defaults = BitrotPolicy::default();
    Ok(Some(BitrotPolicy {
        signing_delay: parsed(volumes, BITROT, "expiry-time", delay)?.unwrap_or(defaults.signing_delay),
        scrub_interval: parsed(volumes, BITROT, "scrub-freq", |name| named(&FREQUENCIES, name))?
            .unwrap_or(defaults.scrub_interval),
        scrub_rest: parsed(volumes, BITROT, "scrub-throttle", |name| named(&THROTTLES, name))?
            .unwrap_or(defaults.scrub_rest),
        is_scrub_paused: parsed(volumes, BITROT, "scrub", |state| Some(state == "pause"))? == Some(true),
    }))
}

pub fn debugging(volumes: &[Volume]) -> Result<DebugPolicy, VolfileError> {
    let find = |kind: &str| volumes.iter().find(|volume| volume.kind == kind);
    let microseconds =
        |value: &str| value.parse::<i64>().ok().map(|count| Duration::from_micros(count.max(0) as u64));
    let errors = |node: &Volume| {
        let share = parsed(volumes, ERROR_GEN, "failure", percent)?.unwrap_or(0.0);
        Ok(ErrorPolicy {
            operations: operations(node, "enable").unwrap_or(Operations::ALL),
            percent: (node.flag("random-failure") != Some(true)).then_some(share),
            fault: parsed(volumes, ERROR_GEN, "error-no", fault)?.unwrap_or(Fault::Error(Errno::IO)),
        })
    };
    let delays = |node: &Volume| {
        Ok(DelayPolicy {
            operations: operations(node, "enable").unwrap_or(Operations::ALL),
            percent: parsed(volumes, DELAY_GEN, "delay-percentage", percent)?.unwrap_or(10.0),
            duration: parsed(volumes, DELAY_GEN, "delay-duration", microseconds)?
                .unwrap_or(Duration::from_millis(100)),
        })
    };
    let trace = |node: &Volume| TracePolicy {
        operations: operations(node, "include-ops")
            .or_else(|| operations(node, "exclude-ops").map(Operations::complement))
            .unwrap_or(Operations::ALL),
        is_logged: node.flag("log-file") == Some(true),
        keeps_history: node.flag("log-history") == Some(true),
    };
    Ok(DebugPolicy {
        errors: find(ERROR_GEN).map(errors).transpose()?,
        delays: find(DELAY_GEN).map(delays).transpose()?,
        trace: find(TRACE).map(trace),
    })
}

fn fault(name: &str) -> Option<Fault> {
    let error = ERRORS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
    let is_short_write = name.eq_ignore_ascii_case("GF_ERROR_SHORT_WRITE");
    error.map(|(_, errno)| Fault::Error(*errno)).or(is_short_write.then_some(Fault::ShortWrite))
}

fn operations(node: &Volume, key: &str) -> Option<Operations> {
    let (operations, unknown) = Operations::parse(node.get(key).filter(|list| !list.is_empty())?);
    for name in unknown {
        tracing::warn!(
            "option {key} of {} has no effect on '{name}', which is not a file operation",
            node.name
        );
    }
    Some(operations)
}

#[cfg(test)]
mod tests {
    use gluster_conf::options::{self, ValueType};

    use super::*;

    #[test]
    fn every_error_that_can_be_set_is_known() {
        let option = options::all().find(|option| option.name == "error-no").unwrap();
        let ValueType::OneOf(names) = option.value_type else { panic!("{option:?}") };
        assert!(names.iter().all(|name| fault(name).is_some()));
    }

    #[test]
    fn options_need_their_switch_and_a_valid_value() {
        let worm = Volume::new("w", WORM).option("default-retention-period", "2h");
        assert_eq!(retention(std::slice::from_ref(&worm)).unwrap(), None);
        let policy = retention(&[worm.option("worm-file-level", "on")]).unwrap();
        assert_eq!(policy, Some(RetentionPolicy { period_s: 7200, ..RetentionPolicy::default() }));
        assert_eq!(
            mandatory_locking(&[Volume::new("l", LOCKS).option("mandatory-locking", "file")]).unwrap(),
            None
        );
        assert_eq!(debugging(&[]).unwrap(), DebugPolicy::default());
        assert!(debugging(&[Volume::new("e", ERROR_GEN).option("failure", "101%")]).is_err());
    }
}
