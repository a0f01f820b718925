//! Applies `volume set`, `volume reset` and the other commands that change options.

use gluster_api::geo::VOLUME_OPTIONS;
use gluster_api::quota::{DEEM_STATFS, INODE_QUOTA, QUOTA};
use gluster_api::{HealFeature, PROFILE_OPTIONS, Refusal, Volume, VolumeState, default_options};
use gluster_conf::options::{self, MAX_OP_VERSION, OP_VERSION, TABLE, VolumeOption, is_global};

use super::Pool;
use crate::volgen;

/// The option keys that `gluster volume set` refuses because they have a command of their own, each with that
/// command's syntax.
const DEDICATED_COMMANDS: [(&str, &str); 4] = [
    ("features.bitrot", "bitrot <VOLNAME> {enable|disable}"),
    ("features.scrub-freq", "bitrot <VOLNAME> scrub-frequency {hourly|daily|weekly|biweekly|monthly}"),
    ("features.scrub", "bitrot <VOLNAME> scrub {pause|resume}"),
    ("features.scrub-throttle", "bitrot <VOLNAME> scrub-throttle  {lazy|normal|aggressive}"),
];

impl Pool {
    pub(super) fn set(&mut self, name: &str, new: &[(String, String)]) -> Result<(), Refusal> {
        if new.is_empty() {
            return Refusal::new("Options not specified");
        }
        if name == "all" {
            let mut options = self.options.clone();
            for (typed, value) in new {
                let key = options::key(typed)?;
                check_global(key, value)?;
                replace(&mut options, key, value);
            }
            self.options = options;
            self.options_version += 1;
            return Ok(());
        }
        self.change_volume(name, |volume| {
            for (typed, value) in new {
                let key = options::key(typed)?;
                check_for_volume(volume, key, value)?;
                replace(&mut volume.options, key, value);
            }
            check_values(volume)
        })
    }

    /// Applies `volume profile … start` or `stop`. Upstream's bricks measure latency only while profiling is
    /// on. Lockstep's always do.
    pub(super) fn profile(&mut self, name: &str, is_on: bool) -> Result<(), Refusal> {
        self.change_volume(name, |volume| {
            if volume.is_profiled() == is_on {
                let state = if is_on { "already" } else { "not" };
                return Refusal::new(format!("Profile on Volume {name} is {state} started"));
            }
            volume.options.retain(|(key, _)| !PROFILE_OPTIONS.contains(&key.as_str()));
            if is_on {
                volume.options.splice(0..0, PROFILE_OPTIONS.map(|key| (key.to_owned(), "on".to_owned())));
            }
            Ok(())
        })
    }

    /// Applies `volume heal … enable` or `disable`, without the validation of `volume set`.
    pub(super) fn set_healing(
        &mut self,
        name: &str,
        feature: HealFeature,
        is_on: bool,
    ) -> Result<(), Refusal> {
        let volume = self.volume(name)?;
        if feature == HealFeature::Granular && volume.is_dispersed() {
            return Refusal::new(format!("Volume {name} is not of type replicate"));
        }
        if !volume.is_redundant() {
            return Refusal::new(format!("Volume {name} is not of type replicate or disperse"));
        }
        self.change_volume(name, |volume| {
            let key = match feature {
                HealFeature::Daemon => volume.self_heal_key(),
                HealFeature::Granular => "cluster.granular-entry-heal",
            };
            replace(&mut volume.options, key, if is_on { "enable" } else { "disable" });
            Ok(())
        })
    }

    pub(super) fn reset(&mut self, name: &str, typed: Option<&str>) -> Result<(), Refusal> {
        let stored = self.volume(name).map_or(&self.options, |volume| &volume.options);
        let is_unknown_but_stored = typed
            .is_some_and(|typed| options::key(typed).is_err() && stored.iter().any(|(key, _)| key == typed));
        let key = typed.map(|typed| {
            if is_unknown_but_stored {
                return Ok(typed);
            }
            options::key(typed).map_err(|refusal| Refusal(refusal.0.replacen("option : ", "Option ", 1)))
        });
        let key = key.transpose()?;
        if name == "all" {
            if key.is_some_and(|key| !is_global(key)) && !is_unknown_but_stored {
                return Refusal::new("Not a valid option for all volumes");
            }
            self.options.retain(|(own, _)| key.is_some_and(|key| own != key));
            self.options_version += 1;
            return Ok(());
        }
        let has_sessions = key.is_none() && self.sessions_of(name).next().is_some();
        self.change_volume(name, |volume| {
            // Only `volume quota` switches quota, unless Lockstep's first release took the volume over.
            let is_protected = |own: &str| {
                volume.quota.is_some() && [QUOTA, INODE_QUOTA].contains(&own)
                    || has_sessions && VOLUME_OPTIONS.contains(&own)
            };
            volume.options.retain(|(own, _)| key.is_some_and(|key| own != key) || is_protected(own));
            // Upstream restores the default options, except `performance.client-io-threads`. Granular entry
            // heal is restored only before the first start, because later there can be missing names that it
            // has no record of.
            let is_granular = volume.is_replicated() && volume.state == VolumeState::Created;
            let mut defaults = default_options(is_granular);
            if volume.quota.is_some() && volume.has_quota() {
                let at = defaults.iter().position(|(own, _)| own == "nfs.disable").unwrap_or_default();
                defaults.insert(at, (DEEM_STATFS.to_owned(), "on".to_owned()));
            }
            for (own, value) in defaults.into_iter().rev() {
                let is_reset = key.is_none_or(|key| own == key) && own != "performance.client-io-threads";
                if is_reset && !volume.options.iter().any(|(present, _)| *present == own) {
                    volume.options.insert(0, (own, value));
                }
            }
            Ok(())
        })
    }
}

/// Sets the volume option `key` to `value`. An existing entry keeps its position in `options`, and a new one
/// goes first.
pub(super) fn replace(options: &mut Vec<(String, String)>, key: &str, value: &str) {
    match options.iter_mut().find(|(own, _)| own == key) {
        Some((_, own)) => value.clone_into(own),
        None => options.insert(0, (key.to_owned(), value.to_owned())),
    }
}

/// Validates the value of a pool-wide option.
fn check(key: &str, value: &str) -> Result<(), Refusal> {
    TABLE.iter().filter(|option| option.key == key).try_for_each(|option| option.check(value))
}

fn check_global(key: &str, value: &str) -> Result<(), Refusal> {
    if !is_global(key) {
        return Refusal::new("Not a valid option for all volumes");
    }
    match key {
        MAX_OP_VERSION => Refusal::new("Not a valid option to set"),
        OP_VERSION => Refusal::new(format!("{OP_VERSION} must be set by itself")),
        "cluster.brick-multiplex" if options::boolean(value).is_none() => Refusal::new(format!(
            "{value} is not a valid boolean value. {key} expects a valid boolean value."
        )),
        _ => check(key, value),
    }
}

fn check_for_volume(volume: &Volume, key: &str, value: &str) -> Result<(), Refusal> {
    if let Some((_, instead)) = DEDICATED_COMMANDS.iter().find(|(own, _)| *own == key) {
        return Refusal::new(format!(
            " 'gluster volume set <VOLNAME> {key}' is invalid command. Use 'gluster volume {instead}' instead."
        ));
    }
    if [QUOTA, INODE_QUOTA].contains(&key) {
        let (_, name) = key.split_once('.').unwrap_or(("", key));
        let (instead, word) =
            if options::boolean(value) == Some(true) { (name, "enable") } else { ("quota", "disable") };
        return Refusal::new(format!(
            " 'gluster volume set <VOLNAME> {key} {value}' is deprecated. Use 'gluster volume {instead} <VOLNAME> {word}' \
             instead."
        ));
    }
    if is_global(key) {
        return Refusal::new("Not a valid option for single volume");
    }
    let copies = volume.geometry.replicas();
    match key {
        "cluster.metadata-self-heal"
        | "cluster.data-self-heal"
        | "cluster.entry-self-heal"
        | "cluster.shd-max-threads"
            if copies == 1 =>
        {
            return Refusal::new(format!("Cannot set {key} for a non-replicate volume."));
        }
        "cluster.self-heal-daemon" if copies == 1 => {
            return Refusal::new(format!("Volume {} is not of replicate type", volume.name));
        }
        "cluster.quorum-count" => match value.parse::<u32>() {
            Ok(count) if (1..=copies).contains(&count) => {}
            Ok(count) => {
                return Refusal::new(format!("{count} in {key} {count} is out of range [1 - {copies}]"));
            }
            Err(_) => return not_an_integer(key, value),
        },
        "cluster.subvols-per-directory"
            if value.parse().is_ok_and(|sets: usize| sets > volume.subvolume_count()) =>
        {
            return Refusal::new(format!(
                "subvols-per-directory({value}) is greater than the number of subvolumes({}).",
                volume.subvolume_count()
            ));
        }
        "cluster.granular-entry-heal" if volume.state != VolumeState::Created => {
            return Refusal::new(format!(
                " 'gluster volume set <VOLNAME> {key} {{enable, disable}}' is not supported. Use 'gluster volume heal \
                 <VOLNAME> granular-entry-heal {{enable, disable}}' instead."
            ));
        }
        _ => {}
    }
    Ok(())
}

fn not_an_integer(key: &str, value: &str) -> Result<(), Refusal> {
    Refusal::new(format!("{value} is not an integer. {key} expects a valid integer value."))
}

/// Checks that an option of dispersal suits the volume. An earlier release accepted these options on any
/// volume, so its log must replay without this check: it belongs before a change is proposed.
///
/// # Errors
/// If the volume is not dispersed, or the value does not fit its counts.
pub fn check_disperse_option(volume: &Volume, key: &str, value: &str) -> Result<(), Refusal> {
    let count: Option<i32> = value.parse().ok();
    match (key, volume.geometry.data_bricks(), count) {
        ("disperse.quorum-count", _, None) => not_an_integer(key, value),
        ("disperse.quorum-count" | "disperse.shd-max-threads", None, _) => {
            Refusal::new(format!("Cannot set {key} for a non-disperse volume."))
        }
        ("cluster.disperse-self-heal-daemon", None, _) => {
            Refusal::new(format!("Volume {} is not of disperse type", volume.name))
        }
        ("disperse.quorum-count", Some(least), Some(count)) => {
            let most = volume.geometry.set_size();
            if usize::try_from(count).is_ok_and(|count| (least..=most).contains(&count)) {
                return Ok(());
            }
            Refusal::new(format!("{count} for {key} is out of range [{least} - {most}]"))
        }
        _ => Ok(()),
    }
}

/// Validates the options of every translator in the volume's graphs. As in upstream, an option of an absent
/// translator can have any value until that translator is enabled.
fn check_values(volume: &Volume) -> Result<(), Refusal> {
    let is_on = |key: &str| options::is_on(&volume.options, key);
    if is_on("features.read-only") && (is_on("features.worm") || is_on("features.worm-file-level")) {
        // The first line is upstream's, which gives the reason only in its log.
        return Refusal::new(
            "Error, Validation Failed\nfeatures.read-only excludes features.worm and features.worm-file-level",
        );
    }
    let present = volgen::translators(volume);
    let is_validated = |option: &VolumeOption| match option.name {
        // The NFS graph is never generated.
        "!nfsperf" => false,
        "!heal-timeout" | "!self-heal-daemon" => present.contains(option.translator),
        name => {
            // A `!` option controls graph generation, so it is always validated.
            present.contains(option.translator) || name.starts_with('!') && option.translator != "nfs/server"
        }
    };
    let validated = TABLE.iter().filter(|option| is_validated(option));
    validated.into_iter().try_for_each(|option| {
        let own = volume.options.iter().find(|(key, _)| key == option.key);
        own.map_or(Ok(()), |(_, value)| option.check(value))
    })
}
