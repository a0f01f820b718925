//! Parses and runs `volume quota` and `volume inode-quota`.

use gluster_api::quota::{LimitKind, QuotaCommand};
use gluster_api::{Request, Response};
use gluster_conf::options;

use super::quota_listing;
use crate::session::{Cli, Failure, unexpected_response, usage_error};
use crate::{names, syntax, xml};

const VERBS: [&str; 12] = [
    "enable",
    "disable",
    "limit-usage",
    "remove",
    "list",
    "alert-time",
    "soft-timeout",
    "hard-timeout",
    "default-soft-limit",
    "limit-objects",
    "list-objects",
    "remove-objects",
];

/// Runs `volume quota`.
pub fn quota(gluster: &Cli, name: &str, verb: &str, rest: &[&str]) -> Result<String, Failure> {
    names::check(name)?;
    let command = parse(syntax::expand_abbreviation(verb, VERBS).ok_or_else(|| invalid(verb))?, rest)?;
    if command == QuotaCommand::Disable {
        gluster
            .confirm("Disabling quota will delete all the quota configuration. Do you want to continue?")?;
    }
    run(gluster, name, command)
}

/// Runs `volume inode-quota`.
pub fn inode_quota(gluster: &Cli, name: &str, verb: &str) -> Result<String, Failure> {
    names::check(name)?;
    if verb == "enable" { run(gluster, name, QuotaCommand::EnableObjects) } else { Err(invalid(verb)) }
}

fn invalid(verb: &str) -> Failure {
    println!("Invalid quota option : {verb}");
    usage_error()
}

fn parse(verb: &str, rest: &[&str]) -> Result<QuotaCommand, Failure> {
    let kind = if verb.ends_with("-objects") { LimitKind::Objects } else { LimitKind::Usage };
    let absolute = |path: &str| match path.starts_with('/') {
        true => Ok(path.to_owned()),
        false => Err(Failure::Usage("Please enter absolute path".into())),
    };
    Ok(match (verb, rest) {
        ("enable", []) => QuotaCommand::Enable,
        ("disable", []) => QuotaCommand::Disable,
        ("limit-usage" | "limit-objects", [path, hard, soft @ ..]) if soft.len() < 2 => QuotaCommand::Limit {
            kind,
            path: absolute(path)?,
            hard: hard_limit(kind, hard)?,
            soft_percent: soft.first().map(|soft| soft_percent(soft)).transpose()?,
        },
        ("remove" | "remove-objects", [path]) => QuotaCommand::Remove { kind, path: absolute(path)? },
        ("list" | "list-objects", paths) => QuotaCommand::List {
            kind,
            paths: paths.iter().map(|path| absolute(path)).collect::<Result<_, _>>()?,
        },
        ("alert-time" | "soft-timeout" | "hard-timeout", [time]) if options::seconds(time).is_none() => {
            return Err(Failure::Usage(format!("Invalid argument {time}. Please enter a valid string")));
        }
        ("alert-time" | "soft-timeout" | "hard-timeout" | "default-soft-limit", [value]) => {
            QuotaCommand::Set { name: verb.to_owned(), value: (*value).to_owned() }
        }
        _ => return Err(usage_error()),
    })
}

fn hard_limit(kind: LimitKind, text: &str) -> Result<i64, Failure> {
    let (limit, range): (Option<i64>, String) = match kind {
        LimitKind::Usage => (limit_bytes(text), format!("of (1 - {})", i64::MAX)),
        LimitKind::Objects => (text.parse().ok(), format!("1 - {}", i64::MAX)),
    };
    let refusal = || Failure::Usage(format!("Please enter an integer value in the range {range}"));
    limit.filter(|limit| *limit > 0).ok_or_else(refusal)
}

/// Parses a size. A whole number is exact up to the largest limit, and a unit must end with `B`.
fn limit_bytes(text: &str) -> Option<i64> {
    let is_abbreviated = text.ends_with(|last: char| last.is_ascii_alphabetic() && !"bB".contains(last));
    text.parse().ok().or_else(|| options::size_bytes(text).filter(|_| !is_abbreviated))
}

fn soft_percent(text: &str) -> Result<i64, Failure> {
    let percent = quota_listing::percent(text).filter(|percent| (0.0..=100.0).contains(percent));
    let refusal = || Failure::Usage("Please enter a correct value in the range of 0 to 100".into());
    percent.map(|percent| percent as i64).ok_or_else(refusal)
}

fn run(gluster: &Cli, name: &str, command: QuotaCommand) -> Result<String, Failure> {
    let is_xml = gluster.options.is_xml;
    let result = |refusal: Option<&str>| {
        xml::outcome(refusal.is_none(), refusal.unwrap_or_default(), vec![xml::text("cliOp", "volQuota")])
    };
    match (gluster.request(&Request::Quota { volume: name.to_owned(), command: command.clone() })?, command) {
        (Response::Done { .. }, _) if is_xml => Ok(result(None)),
        (Response::Done { .. }, _) => Ok("volume quota : success\n".into()),
        (Response::Refused(refusal), _) if is_xml => Ok(result(Some(&refusal.0))),
        (Response::Refused(refusal), QuotaCommand::List { paths, .. }) if paths.is_empty() => {
            eprintln!("quota command failed : {refusal}");
            Err(Failure::Exit(String::new(), 2))
        }
        (Response::Refused(refusal), _) => {
            let is_missing = refusal.0.starts_with("Failed to get trusted.gfid");
            let advice = if is_missing { "\nplease enter the path relative to the volume" } else { "" };
            Err(Failure::Refused(format!("quota command failed : {refusal}{advice}")))
        }
        (Response::Quota(listing), QuotaCommand::List { kind, .. }) if listing.rows.is_empty() => {
            let inode = if kind == LimitKind::Objects { " inode" } else { "" };
            let text = format!("No{inode} quota configured on volume {name}");
            Ok(if is_xml { result(Some(&text)) } else { format!("quota: {text}\n") })
        }
        (Response::Quota(listing), QuotaCommand::List { kind, .. }) => {
            Ok(if is_xml { quota_listing::xml(&listing, kind) } else { quota_listing::text(&listing, kind) })
        }
        _ => Err(unexpected_response()),
    }
}
