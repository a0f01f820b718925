//! The configuration files that a runbook shows or writes. The last version of each counts.

use std::collections::BTreeMap;

use cluster_conf::{CLUSTER_CONF, COROSYNC_CONF};

use super::shell::{Command, is_comment, without_prompt};
use crate::input::{Document, Location, Root};
use crate::{Code, Report};

/// The limit on the lines of one configuration file that is quoted in a runbook; the search for its end stops
/// there.
const LISTING_LINES_MAX: usize = 2000;

/// The configuration files that lint extracts from a runbook when a shell command writes to their path. Other
/// configuration files are recognised by their content.
const WRITTEN: &[&str] = &["/etc/hosts", "/etc/fstab", "/etc/ssh/sshd_config", "/etc/nftables.conf"];

const CRM_CONF: &str = "/etc/crm.conf";

type Line<'a> = (Location, &'a str);

#[derive(Default)]
struct Files(BTreeMap<String, Document>);

impl Files {
    fn append(&mut self, path: &str, lines: &[Line<'_>]) {
        for (at, line) in lines {
            self.0
                .entry(path.into())
                .or_insert_with(|| Document::empty(at))
                .push(at.line, without_crm_prompt(line));
        }
    }
}

fn without_crm_prompt(line: &str) -> &str {
    Some(without_prompt(line)).filter(|command| command.starts_with("crm ")).unwrap_or(line)
}

pub fn extract(document: &Document, commands: &[Command], report: &mut Report) -> Root {
    let lines: Vec<_> = document.lines().filter(|(_, line)| !is_comment(document, line)).collect();
    let from = |index: usize| &lines[index..lines.len().min(index + LISTING_LINES_MAX)];
    let mut files = Files::default();
    let mut index = 0;
    while index < lines.len() {
        index += listing(from(index), &mut files).max(1);
    }
    let mut read_until = 0;
    for pipeline in commands.chunk_by(|a, b| a.at == b.at) {
        let next = lines.partition_point(|(at, _)| at.line <= pipeline[0].at.line);
        if next > read_until {
            read_until = next + written(pipeline, from(next), &mut files, report);
        }
    }
    // What is edited afterwards is no longer known.
    for command in commands {
        let edited = match command.operands()[..] {
            ["sed", .., path] if path.starts_with("/etc/drbd") => "/etc/drbd",
            ["sed", .., path] if path.starts_with("/etc/") => path,
            ["crm", "configure", "delete" | "erase" | "load", ..] | ["pcs", ..] => CRM_CONF,
            _ => continue,
        };
        files.0.retain(|path, _| !path.starts_with(edited));
    }
    let mut root = Root::default();
    files.0.into_iter().for_each(|(path, document)| root.insert(path, document));
    root
}

/// If the first of these runbook lines starts the text of a configuration file, stores that text in `files`.
/// Returns the number of lines that it spans.
fn listing(lines: &[Line<'_>], files: &mut Files) -> usize {
    let first = lines[0].1.trim();
    let until = |end: &str| lines.iter().position(|(_, line)| line.contains(end)).map_or(0, |last| last + 1);
    let (path, length) =
        if let Some(found) = regex!(r#"^(?:resource +"?([-A-Za-z0-9_.]+)"?|common) *\{"#).captures(first) {
            (
                format!("/etc/drbd.d/{}.res", found.get(1).map_or("common", |name| name.as_str())),
                block_length(lines),
            )
        } else if let Some(found) = regex!(r"^(totem|nodelist|quorum) *\{$").captures(first) {
            if files.0.get(COROSYNC_CONF).is_some_and(|file| file.text.contains(&found[0])) {
                files.0.remove(COROSYNC_CONF);
            }
            let length = block_length(lines);
            files.append(COROSYNC_CONF, &lines[..length]);
            return length;
        } else if first.starts_with("<cluster ") {
            (CLUSTER_CONF.into(), until("</cluster>"))
        } else if first == "*filter" {
            ("/etc/iptables/rules.v4".into(), until("COMMIT"))
        } else {
            return crm_statements(lines, files);
        };
    files.0.remove(&path);
    files.append(&path, &lines[..length]);
    length
}

/// The number of lines up to and including the brace that closes the first block.
fn block_length(lines: &[Line<'_>]) -> usize {
    let mut depth = 0;
    let last = lines.iter().position(|(_, line)| {
        depth = (depth + line.matches('{').count()).saturating_sub(line.matches('}').count());
        depth == 0
    });
    last.map_or(lines.len(), |last| last + 1)
}

/// Extracts the statements of a `crm configure` command that starts on the first of `lines`, and returns how
/// many lines it has.
fn crm_statements(lines: &[Line<'_>], files: &mut Files) -> usize {
    let command = without_prompt(lines[0].1);
    let Some(start) = regex!("^(sudo )?crm( -[a-zA-Z])* configure *").find(command) else { return 0 };
    let statement = regex!(
        "^(node|primitive|group|clone|ms|master|location|colocation|order|property|(rsc|op)_defaults) "
    );
    let continues = |pair: &&[Line<'_>]| {
        pair[0].1.trim_end().ends_with('\\') || statement.is_match(without_prompt(pair[1].1))
    };
    let length = 1 + lines.windows(2).take_while(continues).count();
    let skipped = usize::from(!statement.is_match(&command[start.end()..]));
    files.append(CRM_CONF, &lines[skipped..length]);
    length
}

/// If a shell pipeline in a runbook writes a configuration file with `echo` or a here-document, stores its
/// text in `files`. Returns how many of the `following` lines the here-document takes up.
fn written(pipeline: &[Command], following: &[Line<'_>], files: &mut Files, report: &mut Report) -> usize {
    let first = &pipeline[0];
    let target = pipeline.iter().find_map(|command| match command.operands()[..] {
        ["tee", path, ..] => Some((path, command.option("-a").is_some())),
        ref words => {
            words.windows(2).find(|pair| pair[0].starts_with('>')).map(|pair| (pair[1], pair[0] == ">>"))
        }
    });
    let words = first.words();
    let echoed = first
        .operands()
        .into_iter()
        .skip(1)
        .take_while(|word| !word.starts_with('>'))
        .collect::<Vec<_>>()
        .join(" ");
    let body = match words.windows(2).find(|pair| ["<<", "<<-"].contains(&pair[0])) {
        Some(pair) => here_document(pair[1], following, report),
        None if words[0] == "echo" => &[(first.at.clone(), echoed.as_str())],
        None => return 0,
    };
    if let Some((path, appends)) = target.filter(|(path, _)| WRITTEN.contains(path)) {
        if !appends {
            files.0.remove(path);
        }
        let literal: Vec<_> = body.iter().filter(|(_, line)| !line.contains(['$', '\\'])).cloned().collect();
        files.append(path, &literal);
    }
    if words[0] == "echo" { 0 } else { body.len() }
}

fn here_document<'a>(delimiter: &str, following: &'a [Line<'a>], report: &mut Report) -> &'a [Line<'a>] {
    let Some(end) = following.iter().position(|(_, line)| line.trim() == delimiter) else { return &[] };
    let (at, line) = &following[end];
    if line.ends_with([' ', '\t']) {
        let reason = format!(
            "the space after {delimiter} keeps the here-document open, and it swallows the next commands"
        );
        report.add(Code::HeredocUnterminated, at, reason);
    }
    &following[..end]
}
