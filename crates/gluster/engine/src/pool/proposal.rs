//! Checks of a change that run only before it is proposed. Earlier releases accepted what they refuse, and
//! their logs must still replay.

use gluster_api::geo::Session;
use gluster_api::{Brick, Geometry, Refusal, Volume};
use gluster_conf::options::{self, TABLE, ValueType, VolumeOption};
use support::Support;

use super::create::check_order;
use super::{Change, NewBrick, Pool, SnapshotChange};

/// The longest name of a file, which a brick's volfile must not exceed.
const NAME_BYTES_MAX: usize = 254;

const CACHE_FILE_MIN: &str = "performance.cache-min-file-size";
const CACHE_FILE_MAX: &str = "performance.cache-max-file-size";

impl Pool {
    /// Checks a change that [`Self::apply`] accepts.
    ///
    /// # Errors
    /// If GlusterFS would refuse it.
    pub fn check_proposal(&self, change: &Change) -> Result<(), Refusal> {
        if !self.sessions.is_empty() {
            let mut after = self.clone();
            after.apply(change).and_then(|()| self.check_sessions_kept(&after))?;
        }
        match change {
            Change::Stop { volume, force: false } | Change::Delete { volume }
                if self.sessions_of(volume).any(Session::is_active) =>
            {
                Refusal::new(format!(
                    "geo-replication sessions are active for the volume {volume}.\nStop geo-replication sessions involved in this \
                     volume. Use 'volume geo-replication status' command for more info."
                ))
            }
            Change::Create(new) => check_name_lengths(&new.name, &new.bricks),
            Change::ReplaceBrick { volume, new, .. } => check_name_lengths(volume, std::slice::from_ref(new)),
            Change::AddBricks { volume, replicas, bricks, force, .. } => {
                check_name_lengths(volume, bricks)?;
                let volume = self.volume(volume)?;
                match replicas.filter(|replicas| !force && *replicas > volume.geometry.replicas()) {
                    Some(replicas) => check_new_replicas(volume, bricks, replicas),
                    None => Ok(()),
                }
            }
            Change::Set { volume, options } if volume != "all" => {
                let volume = self.volume(volume)?;
                options.iter().try_for_each(|(key, value)| check_option(volume, options::key(key)?, value))
            }
            Change::HandBack
                if let Some(brick) = self.unused_bricks.iter().flat_map(|it| &it.bricks).next() =>
            {
                Refusal::new(format!(
                    "A snapshot is being taken or removed. Try again when that has ended on all servers, such as for {brick}"
                ))
            }
            Change::Snapshot(SnapshotChange::Exchange(restoration)) => {
                check_volfile_names(&self.snapshot(&restoration.name)?.origin, &restoration.bricks)
            }
            Change::HandBack => self.check_snapshots_for_hand_back(),
            _ => Ok(()),
        }
    }
}

/// Checks that a restored or cloned volume with this name could store the volfiles of these bricks.
pub fn check_volfile_names(volume: &str, bricks: &[Brick]) -> Result<(), Refusal> {
    check_name_lengths(volume, &Vec::from_iter(bricks.iter().map(NewBrick::from)))
}

fn check_name_lengths(volume: &str, bricks: &[NewBrick]) -> Result<(), Refusal> {
    let is_too_long =
        |brick: &&NewBrick| format!("{volume}.{}{}.vol", brick.host, brick.path).len() > NAME_BYTES_MAX;
    bricks.iter().find(is_too_long).map_or(Ok(()), |brick| {
        Refusal::new(format!("Volume file path for volume {volume} and brick path {brick} is too long."))
    })
}

/// Refuses a new replica on a server that already has a brick of the set.
fn check_new_replicas(volume: &Volume, new: &[NewBrick], replicas: u32) -> Result<(), Refusal> {
    let each = (new.len() / volume.subvolume_count()).max(1);
    for (set, added) in volume.sets().zip(new.chunks(each)) {
        let mut bricks: Vec<NewBrick> = set.iter().map(NewBrick::from).collect();
        bricks.extend_from_slice(added);
        check_order(&bricks, Geometry::replicated(replicas))?;
    }
    Ok(())
}

fn check_option(volume: &Volume, key: &str, value: &str) -> Result<(), Refusal> {
    let Some(option): Option<&VolumeOption> = TABLE.iter().find(|option| option.key == key) else {
        return Ok(());
    };
    match (key, &option.value_type) {
        ("cluster.lock-migration", _) if volume.is_redundant() => Refusal::new(
            "Lock migration is a experimental feature. Currently works with pure distribute volume only",
        ),
        ("cluster.rebal-throttle", _)
            if !value.parse().is_ok_and(|files: u32| files > 0)
                && !["lazy", "normal", "aggressive"]
                    .iter()
                    .any(|level| value.eq_ignore_ascii_case(level)) =>
        {
            Refusal::new(format!("{key} should be {{lazy|normal|aggressive}} or a number"))
        }
        (CACHE_FILE_MIN, _) => {
            check_cached_sizes(Some(value), options::value(&volume.options, CACHE_FILE_MAX))
        }
        (CACHE_FILE_MAX, _) => {
            check_cached_sizes(options::value(&volume.options, CACHE_FILE_MIN), Some(value))
        }
        ("performance.rda-cache-limit", _)
            if options::size_bytes(value) == Some(0)
                && options::is_on(&volume.options, "performance.parallel-readdir") =>
        {
            Refusal::new(format!("{key} cannot be 0 while performance.parallel-readdir is on"))
        }
        // The graphs may lack the translator of such an option, so nothing else would validate it.
        _ if matches!(option.support, Support::Unsupported(..)) => option.check(value),
        ("features.snapshot-directory", _) => {
            let is_plain =
                |name: &str| name.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it));
            Refusal::new(match value.strip_prefix('.') {
                _ if value.len() > 255 => format!("value of {key} exceedes 255 characters"),
                _ if value.len() < 2 => format!("value of {key} too short, expects at least two characters"),
                None => format!("{key} expects value starting with '.' "),
                Some(name) if !is_plain(name) => format!("{key} expects value to contain only '0-9a-z-_'"),
                Some(_) => return Ok(()),
            })
        }
        (_, ValueType::Int(0.., _)) if value.starts_with('-') => {
            Refusal::new(format!("invalid number format \"{value}\" in option \"{}\"", option.name))
        }
        (_, ValueType::Addresses)
            if value.contains('(') && value.split(',').any(|entry| !entry.starts_with('/')) =>
        {
            Refusal::new(format!(
                "option {} {value}: '{value}' is not a valid internet-address-list",
                option.name
            ))
        }
        _ => Ok(()),
    }
}

fn check_cached_sizes(min: Option<&str>, max: Option<&str>) -> Result<(), Refusal> {
    match (min, max) {
        (Some(min), Some(max)) if options::size_bytes(min) > options::size_bytes(max) => {
            Refusal::new(format!("cache-min-file-size ({min}) is greater than cache-max-file-size ({max})"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::pool::{NewVolume, Peer};

    fn brick(server: u128, path: &str) -> NewBrick {
        NewBrick { server: Uuid::from_u128(server), host: format!("s{server}"), path: path.to_owned() }
    }

    fn pool() -> Pool {
        let peers =
            (1..=3).map(|id| Peer { id: Uuid::from_u128(id), names: vec![format!("s{id}")] }).collect();
        let mut pool = Pool { peers, ..Pool::default() };
        let volume = NewVolume {
            name: "v".to_owned(),
            id: Uuid::nil(),
            geometry: Geometry::replicated(2),
            bricks: vec![brick(1, "/a"), brick(2, "/a")],
            user: String::new(),
            password: String::new(),
            force: false,
            thin_arbiter: None,
            brick_numbers: None,
            former_quota_version: None,
        };
        pool.apply(&Change::Create(Box::new(volume))).unwrap();
        pool
    }

    /// Whether a change may be proposed. It must replay from a log in any case.
    fn is_proposed(change: &Change) -> bool {
        pool().apply(change).unwrap();
        pool().check_proposal(change).is_ok()
    }

    #[test]
    fn values_that_upstream_refuses_are_not_proposed() {
        for (key, good, bad) in [
            ("brick-log-buf-size", "0", "-0"),
            ("auth.allow", "/a(10.0.0.1|10.0.0.2),/(*)", "/(*),a(10.0.0.1)"),
            ("rebal-throttle", "64", "garbage"),
            ("ganesha.enable", "off", "garbage"),
            ("config.gfproxyd", "off", "garbage"),
        ] {
            let set =
                |value: &str| Change::Set { volume: "v".into(), options: vec![(key.into(), value.into())] };
            assert!(is_proposed(&set(good)) && !is_proposed(&set(bad)), "{key}");
        }
    }

    #[test]
    fn values_that_contradict_another_option_are_not_proposed() {
        let set = |key: &str, value: &str| Change::Set {
            volume: "v".into(),
            options: vec![(key.into(), value.into())],
        };
        for (first, key, good, bad) in [
            (set("cache-max-file-size", "20MB"), "cache-min-file-size", "15MB", "25MB"),
            (set("cache-min-file-size", "15MB"), "cache-max-file-size", "15MB", "10MB"),
            (set("parallel-readdir", "on"), "rda-cache-limit", "10MB", "0"),
        ] {
            assert!(is_proposed(&set(key, bad)), "{key} alone");
            let mut pool = pool();
            pool.apply(&first).unwrap();
            assert!(pool.check_proposal(&set(key, good)).is_ok(), "{key}");
            assert!(pool.check_proposal(&set(key, bad)).is_err(), "{key}");
        }
    }

    #[test]
    fn a_new_replica_needs_its_own_server_and_a_short_path() {
        let add = |brick, force| Change::AddBricks {
            volume: "v".into(),
            replicas: Some(3),
            has_arbiter: false,
            bricks: vec![brick],
            force,
        };
        assert!(is_proposed(&add(brick(3, "/b"), false)) && is_proposed(&add(brick(1, "/b"), true)));
        assert!(!is_proposed(&add(brick(1, "/b"), false)));
        assert!(!is_proposed(&add(brick(3, &"/long".repeat(50)), true)));
    }
}
