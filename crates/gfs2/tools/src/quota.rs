//! `lockstep gfs2 quota`: lists, sets and recounts the quotas of a mounted file system.

use std::collections::{BTreeMap, HashSet};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use clap::{Args, Subcommand};
use gfs2_fs::admin::{Account, Quota, Reply, Request};
use serde_json::json;

use crate::accounts;
use crate::error::CommandError;
use crate::mounted::{self, MountArgument};

/// The user or group whose quota is set.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct AccountArgument {
    /// A user, by name or number
    #[arg(long, value_parser = accounts::user)]
    user: Option<Account>,
    /// A group, by name or number
    #[arg(long, value_parser = accounts::group)]
    group: Option<Account>,
}

impl AccountArgument {
    fn account(&self) -> Account {
        self.user.or(self.group).expect("clap requires a user or a group")
    }
}

/// The subcommands of `lockstep gfs2 quota`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List usage and limits
    List {
        #[command(flatten)]
        place: MountArgument,
        /// Show only this user, by name or number
        #[arg(long, value_parser = accounts::user)]
        user: Option<Account>,
        /// Show only this group, by name or number
        #[arg(long, value_parser = accounts::group, conflicts_with = "user")]
        group: Option<Account>,
        /// Print the quotas as JSON instead of text
        #[arg(long)]
        json: bool,
    },
    /// Set a hard limit
    Limit {
        #[command(flatten)]
        place: MountArgument,
        #[command(flatten)]
        whose: AccountArgument,
        /// The limit, such as 500M or 2G; 0 removes it
        #[arg(value_parser = size)]
        size: u64,
    },
    /// Set a warning threshold
    Warn {
        #[command(flatten)]
        place: MountArgument,
        #[command(flatten)]
        whose: AccountArgument,
        /// The threshold, such as 500M or 2G; 0 removes it
        #[arg(value_parser = size)]
        size: u64,
    },
    /// Recount usage, which is needed after writing with quota=off
    Check {
        #[command(flatten)]
        place: MountArgument,
        /// Correct the recorded usage
        #[arg(long)]
        repair: bool,
    },
}

const UNITS: [&str; 7] = ["bytes", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];

#[derive(Debug, thiserror::Error)]
#[error("expected a number followed by K, M, G, T or P, or 0")]
struct InvalidSize;

/// Parses a size with one of the binary suffixes K, M, G, T or P, or a plain 0.
fn size(text: &str) -> Result<u64, InvalidSize> {
    if text == "0" {
        return Ok(0);
    }
    let unit = text.chars().last().map(|letter| letter.to_ascii_uppercase()).ok_or(InvalidSize)?;
    let power = "KMGTP".find(unit).ok_or(InvalidSize)? as u32 + 1;
    let number: u64 = text[..text.len() - 1].parse().map_err(|_| InvalidSize)?;
    number.checked_mul(1 << (10 * power)).filter(|bytes| *bytes <= i64::MAX as u64).ok_or(InvalidSize)
}

fn format_size(bytes: u64) -> String {
    let power = (bytes.max(1).ilog2() / 10) as usize;
    match power {
        0 => format!("{bytes} {}", UNITS[0]),
        _ => format!("{:.1} {}", bytes as f64 / (1_u64 << (10 * power)) as f64, UNITS[power]),
    }
}

/// Executes a quota command and returns the text for standard output.
///
/// # Errors
/// If the daemon is unreachable or refuses, or `check` finds wrong usage and may not repair it.
pub fn execute(command: &Command) -> Result<String, CommandError> {
    match command {
        Command::List { place: MountArgument { place }, user, group, json } => {
            let mut quotas = fetch_quotas(place)?;
            if let Some(account) = user.or(*group) {
                let none = Quota { account, used_bytes: 0, limit_bytes: 0, warn_bytes: 0 };
                quotas = vec![quotas.into_iter().find(|quota| quota.account == account).unwrap_or(none)];
            }
            Ok(if *json { format_json(&quotas) } else { format_table(&quotas) })
        }
        Command::Limit { place: MountArgument { place }, whose, size } => {
            set(place, &Request::Limit(whose.account(), *size))
        }
        Command::Warn { place: MountArgument { place }, whose, size } => {
            set(place, &Request::Warn(whose.account(), *size))
        }
        Command::Check { place: MountArgument { place }, repair } => check(place, *repair),
    }
}

fn set(place: &Path, request: &Request) -> Result<String, CommandError> {
    mounted::call(place, request).map(|_| String::new())
}

fn fetch_quotas(place: &Path) -> Result<Vec<Quota>, CommandError> {
    let Reply::Quotas { are_counted, are_enforced, quotas } = mounted::call(place, &Request::Quotas)? else {
        return Err(CommandError::UnexpectedReply(place.into()));
    };
    if !are_counted {
        eprintln!(
            "{}: quota=off: usage may be out of date, and limits are not enforced; mount with quota=on",
            place.display()
        );
    } else if !are_enforced {
        eprintln!("{}: quota=account: limits are not enforced", place.display());
    }
    Ok(quotas)
}

fn format_json(quotas: &[Quota]) -> String {
    let names = accounts::names(quotas.iter().map(|quota| quota.account));
    let quotas: Vec<_> = quotas
        .iter()
        .map(|quota| {
            let (kind, id) = parts(quota.account);
            json!({
                "kind": kind, "id": id, "name": names.get(&quota.account), "used_bytes": quota.used_bytes,
                "limit_bytes": quota.limit_bytes, "warn_bytes": quota.warn_bytes,
            })
        })
        .collect();
    format!("{:#}\n", json!(quotas))
}

fn parts(account: Account) -> (&'static str, u32) {
    match account {
        Account::User(id) => ("user", id),
        Account::Group(id) => ("group", id),
    }
}

fn format_table(quotas: &[Quota]) -> String {
    let names = accounts::names(quotas.iter().map(|quota| quota.account));
    let or_none = |bytes| if bytes == 0 { "-".to_owned() } else { format_size(bytes) };
    let row = |quota: &Quota| {
        let (kind, id) = parts(quota.account);
        let name = names.get(&quota.account).cloned().unwrap_or_else(|| id.to_string());
        [
            kind.to_owned(),
            name,
            format_size(quota.used_bytes),
            or_none(quota.limit_bytes),
            or_none(quota.warn_bytes),
        ]
    };
    let heads = ["", "name", "used", "limit", "warn"].map(str::to_owned);
    let rows: Vec<_> = std::iter::once(heads).chain(quotas.iter().map(row)).collect();
    let width = rows.iter().map(|row| row[1].chars().count()).max().unwrap_or_default();
    let line = |[kind, name, used, limit, warn]: &[String; 5]| {
        format!("{kind:5}  {name:width$}  {used:>12}  {limit:>12}  {warn:>12}\n")
    };
    rows.iter().map(line).collect()
}

/// Compares the usage in the GFS2 quota records with the space that each user's and group's files occupy, and
/// corrects the records if `repair` is set.
fn check(place: &Path, repair: bool) -> Result<String, CommandError> {
    let root = mounted::mount_point(place)?;
    let recorded: BTreeMap<Account, u64> =
        fetch_quotas(place)?.into_iter().map(|quota| (quota.account, quota.used_bytes)).collect();
    let counted = count(&root).map_err(|error| CommandError::Io(root.clone(), error))?;
    let accounts: std::collections::BTreeSet<Account> =
        recorded.keys().chain(counted.keys()).copied().collect();
    let names = accounts::names(accounts.iter().copied());
    let mut text = String::new();
    for account in accounts {
        let used = |of: &BTreeMap<Account, u64>| of.get(&account).copied().unwrap_or_default();
        let recorded = used(&recorded);
        let counted = used(&counted);
        if recorded == counted {
            continue;
        }
        let (kind, id) = parts(account);
        let name = names.get(&account).cloned().unwrap_or_else(|| id.to_string());
        text += &format!("{kind} {name}: {recorded} bytes are recorded, but the files use {counted}\n");
        if repair {
            mounted::call(place, &Request::Used(account, counted))?;
        }
    }
    if text.is_empty() || repair {
        return Ok(text);
    }
    Err(CommandError::WrongQuotaUsage(text))
}

/// Walks the tree and sums the allocated bytes of each user and group. The result is exact only if nothing is
/// written meanwhile.
fn count(root: &Path) -> std::io::Result<BTreeMap<Account, u64>> {
    /// The unit of `st_blocks`.
    const UNIT_BYTES: u64 = 512;
    let device = root.symlink_metadata()?.dev();
    let mut used = BTreeMap::new();
    let mut seen = HashSet::new();
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        let file = match path.symlink_metadata() {
            Ok(file) if file.dev() == device => file,
            // Skip other file systems mounted below the root.
            Ok(_) => continue,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        if file.is_dir() {
            for entry in path.read_dir()? {
                pending.push(entry?.path());
            }
        } else if file.nlink() > 1 && !seen.insert(file.ino()) {
            continue;
        }
        for account in [Account::User(file.uid()), Account::Group(file.gid())] {
            *used.entry(account).or_default() += file.blocks() * UNIT_BYTES;
        }
    }
    Ok(used)
}

#[cfg(test)]
mod tests {
    use super::{format_size, size};

    #[test]
    fn sizes() {
        for (text, bytes) in [
            ("0", Some(0)),
            ("500M", Some(500 << 20)),
            ("2g", Some(2 << 30)),
            ("500", None),
            ("", None),
            ("M", None),
            ("9999999P", None),
            ("5é", None),
        ] {
            assert_eq!(size(text).ok(), bytes, "{text}");
        }
        for (bytes, text) in [(0, "0 bytes"), (4096, "4.0 KiB"), (1 << 40, "1.0 TiB"), (u64::MAX, "16.0 EiB")]
        {
            assert_eq!(format_size(bytes), text);
        }
    }
}
