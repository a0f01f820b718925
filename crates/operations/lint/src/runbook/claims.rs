//! What a runbook's text and pasted output say, against what its commands do.

use std::collections::BTreeSet;

use super::commands::networks;
use super::shell::Command;
use crate::checks::survival::Layout;
use crate::input::Document;
use crate::model::System;
use crate::text::{duration, list, size};
use crate::{Code, Report};

/// How many bytes before or after a statement in a runbook are searched for the figures or command output that
/// support it.
const NEARBY_BYTES: usize = 4096;

/// Lint reports a DRBD sync shown in a runbook as slow if it takes this many seconds or more.
const SLOW_SYNC_S: f64 = 4.0 * 3600.0;

pub fn check(document: &Document, commands: &[Command], system: &System, report: &mut Report) {
    drbd_file_names(document, report);
    network_names(document, commands, report);
    partition_sizes(document, report);
    sync_progress(document, report);
    redundancy(document, system, report);
    throughput(document, report);
}

fn number(text: &str) -> f64 {
    text.replace(',', "").parse().unwrap_or(0.0)
}

fn is_close(a: f64, b: f64, tolerance: f64) -> bool {
    (a - b).abs() <= tolerance * b
}

fn before(text: &str, offset: usize) -> &str {
    &text[text.floor_char_boundary(offset.saturating_sub(NEARBY_BYTES))..offset]
}

fn after(text: &str, offset: usize) -> &str {
    &text[offset..text.floor_char_boundary(offset + NEARBY_BYTES)]
}

fn drbd_file_names(document: &Document, report: &mut Report) {
    let edit = regex!(
        r"(?:[Ee]dit|[Cc]reate|vim?|nano|tee|sed|>)[^\n]*?/etc/drbd\.d/([-A-Za-z0-9_]+)(?:[`'\x22, \n]|\.[ \n])"
    );
    for found in edit.captures_iter(&document.text) {
        let name = &found[1];
        let suffix = if name == "global_common" { "conf" } else { "res" };
        let reason =
            format!("drbd.conf does not include /etc/drbd.d/{name}, so nothing written there has any effect");
        report
            .add(Code::DrbdFileNotIncluded, &document.at(found.get_match().start()), reason)
            .mend(format!("write {name}.{suffix}"));
    }
}

/// Reports misspelt network names. A network that the runbook does not create may exist already, so only
/// names that resemble a created one count.
pub fn network_names(document: &Document, commands: &[Command], report: &mut Report) {
    let created: BTreeSet<_> = networks(commands).map(|(name, _)| name).collect();
    let last_word = |name: &str| {
        let word =
            name[name.rfind(|c: char| c.is_ascii_uppercase() || "-_".contains(c))?..].to_ascii_lowercase();
        (!word.contains("net")).then_some(word)
    };
    let mention = regex!(
        r"(?:net-id=|net-name=|--network[ =])([-A-Za-z0-9_]+)|`([-A-Za-z0-9_]+)`[ \n]network|network `([-A-Za-z0-9_]+)`|the ([a-z]+[A-Z][A-Za-z0-9]*)[ \n]network"
    );
    for found in mention.captures_iter(&document.text) {
        let (_, [name]) = found.extract();
        let same_ending = || {
            created.iter().copied().find(|own| last_word(own).is_some() && last_word(own) == last_word(name))
        };
        if !created.contains(name)
            && name.len() <= conf::WORD_BYTES_MAX
            && let Some(meant) = conf::nearest(name, created.iter().copied()).or_else(same_ending)
        {
            let reason = format!("no network {name} is created here, only {}", list(&created));
            report
                .add(Code::NetworkNameUnknown, &document.at(found.get_match().start()), reason)
                .mend(format!("write {meant}"));
        }
    }
}

fn partition_sizes(document: &Document, report: &mut Report) {
    for found in regex!(r"Last sector[^\n]*: *(\+([0-9.]+)([KMGT])i?B?)").captures_iter(&document.text) {
        let asked_kib = number(&found[2]) * 1024_f64.powi("KMGT".find(&found[3]).unwrap_or(0) as i32);
        let session = after(&document.text, found.get_match().end());
        // The next run of fdisk may be about another disk.
        let session = session.split("fdisk ").next().unwrap_or(session);
        let rows = regex!(r"(?m)^ *(/dev/[^ ]+) +(?:\* +)?([0-9]+) +([0-9]+) ").captures_iter(session);
        let rows: Vec<_> = rows
            .map(|row| row.extract().1)
            .map(|[name, start, end]| (name, number(end) - number(start) + 1.0))
            .collect();
        let fits = |sectors: f64| {
            [0.5, 4.0].iter().any(|sector_kib| is_close(sectors * sector_kib, asked_kib, 0.15))
        };
        if let Some((name, sectors)) = rows.last().filter(|_| !rows.iter().any(|(_, sectors)| fits(*sectors)))
        {
            let reason = format!(
                "{} is typed, but the table that follows shows {name} with {}",
                &found[1],
                size(sectors / 2.0)
            );
            report.add(Code::PartitionSizeMismatch, &document.at(found.get_match().start()), reason);
        }
    }
}

/// Reports a slow sync in pasted /proc/drbd output, which counts in KiB.
fn sync_progress(document: &Document, report: &mut Report) {
    for found in regex!(r"oos:([0-9]+)(?:[^\n]*\n){1,2}?[^\n]*speed: ([0-9,]+)").captures_iter(&document.text)
    {
        let kib = number(&found[1]);
        let rate = number(&found[2]);
        if rate > 0.0 && kib / rate >= SLOW_SYNC_S {
            let reason = format!(
                "this sync takes {}: {} are out of sync, at {}/s",
                duration(kib / rate),
                size(kib),
                size(rate)
            );
            report.add(Code::SyncSlow, &document.at(found.get_match().start()), reason);
        }
    }
}

fn redundancy(document: &Document, system: &System, report: &mut Report) {
    const NUMERALS: [&str; 7] = ["zero", "one", "two", "three", "four", "five", "six"];
    let claim = regex!(
        r"(?i-u)(?:can\s+(?:safely\s+|afford\s+to\s+)?lose|(?:can\s+survive|survives|tolerates)\s+(?:losing|the\s+(?:loss|failure)\s+of))\s+(any\s+|up\s+to\s+)?(\w+)\s+(?:(?:of|out|the|your|our|its|gluster\w*|storage|\d+|four|six)\s+)*(?:servers?|nodes?)"
    );
    for found in claim.captures_iter(&document.text) {
        let at = document.at(found.get_match().start());
        let claimed = found[2].parse().ok().or(NUMERALS.iter().position(|numeral| *numeral == &found[2]));
        let nearest = system.gluster.volumes.iter().min_by_key(|volume| volume.at.line.abs_diff(at.line));
        let Some((claimed, volume)) = claimed.zip(nearest) else { continue };
        let layout = Layout::of(volume, system);
        let (any, best) = layout.tolerance();
        if claimed
            > if found.get(1).is_some_and(|word| word.as_str().starts_with("any")) { any } else { best }
        {
            let reason = format!(
                "the text says that {} can lose {claimed} servers, but {}",
                volume.name,
                layout.describe()
            );
            report.add(Code::RedundancyOverstated, &at, reason);
        }
    }
}

/// Reports a throughput figure in a runbook that was converted wrongly: a bit rate that is 10 or 1 times a
/// byte rate shortly before it, instead of 8 times.
fn throughput(document: &Document, report: &mut Report) {
    let claim = regex!(
        r"(?:[Tt]hroughput|results?|measured|[MG]B/s)[^0-9.|]{1,24}([0-9][0-9.]*) ?([MG])(?:b/s|bit/s|bps)"
    );
    for found in claim.captures_iter(&document.text) {
        let claimed = number(&found[1]);
        let prefix = &found[2];
        let end = found.get_match().end();
        let rates = regex!(r"([0-9][0-9.]*) ?([MG])B/s").captures_iter(before(&document.text, end));
        let mut rates: Vec<_> =
            rates.filter(|rate| &rate[2] == prefix).map(|rate| number(&rate[1])).collect();
        if rates.iter().any(|rate| is_close(claimed, rate * 8.0, 0.1)) {
            continue;
        }
        rates.retain(|rate| is_close(claimed, rate * 10.0, 0.05) || is_close(claimed, *rate, 0.05));
        rates.sort_by(f64::total_cmp);
        if let Some(median) = rates.get(rates.len() / 2) {
            let right = format!("{:.0} {prefix}b/s", median * 8.0);
            let reason = format!("the measured {median} {prefix}B/s is {right}, not {claimed} {prefix}b/s");
            report.add(Code::ThroughputUnits, &document.at(end), reason).mend(format!("write {right}"));
        }
    }
}
