//! DRBD resources with the options that they inherit.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;

use conf::{Diagnostic, Files, Span};
use drbd_conf::model::{self, HostSelector};
use drbd_conf::options::{self, Section};
use drbd_conf::{LenientConfig, consistency, effective};

use super::{Value, is_within_limit};
use crate::input::{Location, Root};
use crate::{Code, Report, text};

pub struct Resource {
    pub name: String,
    pub at: Location,
    pub hosts: Vec<Host>,
    /// The DRBD resource's options in the parser's form, from which `drbd_conf::effective` computes the
    /// values in effect. If an option is repeated, the last one counts.
    pub settings: Vec<model::Setting>,
    /// The DRBD resource's options by name, including options that only DRBD 9 has. The value of
    /// `shared-secret` is left out.
    options: BTreeMap<String, Value>,
    /// False if the DRBD resource may have options that lint has not read, from the connections between more than two
    /// nodes.
    pub is_complete: bool,
    /// The configuration's first statement that only DRBD 9 has.
    pub version_9: Option<Location>,
}

pub struct Host {
    pub name: String,
    pub at: Location,
    /// Whether this host section of a DRBD resource names exactly one host. The address of a floating or
    /// stacked section can move between hosts.
    pub is_fixed: bool,
    pub is_floating: bool,
    pub address: Option<(SocketAddr, Location)>,
    /// Device and backing disk of each volume.
    pub volumes: Vec<(String, String)>,
}

impl Resource {
    pub fn get(&self, option: &str) -> Option<&Value> {
        self.options.get(option)
    }

    /// Each handler's name and shell command.
    pub fn handlers(&self) -> impl Iterator<Item = (&str, &Value)> {
        options::names(Section::Handlers).filter_map(|name| Some((name, self.get(name)?)))
    }

    /// The `allow-two-primaries` setting, if it is on.
    pub fn dual_primary(&self) -> Option<&Value> {
        self.get("allow-two-primaries").filter(|value| value.is_on())
    }

    pub fn is_single_primary(&self) -> bool {
        self.is_complete && self.dual_primary().is_none()
    }

    /// The fencing policy, if it is not `dont-care`.
    pub fn fencing(&self) -> Option<&Value> {
        self.get("fencing").filter(|policy| policy.text != "dont-care")
    }

    /// Whether DRBD 9's own quorum stops a minority from writing.
    pub fn has_quorum(&self) -> bool {
        self.get("quorum").is_some_and(|quorum| quorum.text != "off")
    }

    pub fn has_device(&self, path: &str) -> bool {
        let by_resource = path.strip_prefix("/dev/drbd/by-res/").and_then(|rest| rest.split('/').next());
        by_resource == Some(&self.name)
            || self.hosts.iter().flat_map(|host| &host.volumes).any(|(device, _)| device == path)
    }
}

/// Reads all DRBD resources. Returns none if a file cannot be parsed, because it may hold options that they
/// inherit.
pub fn read(root: &Root, report: &mut Report) -> Vec<Resource> {
    let main = root.location(Path::new("/etc/drbd.conf"));
    let mut parsed = match drbd_conf::load_leniently(root) {
        Ok(parsed) => parsed,
        Err(fault) => {
            report.add(Code::Unreadable, &main, fault.to_string());
            return Vec::new();
        }
    };
    let version_9 = parsed.config.version_9;
    effective::expand(&mut parsed.config);
    let reader = Reader { root, parsed: &parsed, version_9 };
    parsed.syntax_errors.iter().for_each(|error| reader.report(Code::Syntax, error, report));
    let resources = &parsed.config.resources;
    let most = resources.iter().map(|resource| resource.hosts.len()).fold(resources.len(), usize::max);
    if !parsed.syntax_errors.is_empty()
        || root.has_failed("/etc/drbd")
        || !is_within_limit(most, "resources or hosts", &main, report)
    {
        return Vec::new();
    }
    let contradictions: Vec<_> = resources.iter().flat_map(consistency::of_resource).collect();
    parsed.errors.iter().chain(&contradictions).for_each(|error| reader.report(Code::Invalid, error, report));
    for document in parsed.included.iter().filter_map(|path| root.optional(path)) {
        document.refuse_byte_order_mark("drbdadm", report);
    }
    reader.report_unsupported(report);
    reader.report_stray_files(report);
    resources.iter().map(|resource| reader.resource(resource)).collect()
}

struct Reader<'a> {
    root: &'a Root,
    parsed: &'a LenientConfig,
    version_9: Option<Span>,
}

impl Reader<'_> {
    fn at(&self, span: Span) -> Location {
        let path = self.parsed.config.sources.path(span.file);
        self.root.optional(path).map_or_else(|| self.root.location(path), |document| document.at(span.start))
    }

    fn words(&self, span: Span) -> impl Iterator<Item = &str> {
        let is_separator = |c: char| c.is_whitespace() || "{};\"".contains(c);
        self.parsed.config.sources.slice(span).split(is_separator).filter(|word| !word.is_empty())
    }

    fn report(&self, code: Code, error: &Diagnostic, report: &mut Report) {
        let span = error.span().unwrap_or_default();
        // The parser quotes what it stumbles over, which can be part of a badly quoted secret.
        let text = self.parsed.config.sources.text(span.file);
        let near =
            text.floor_char_boundary(span.start.saturating_sub(1024))..text.floor_char_boundary(span.end);
        let is_secret = regex!(r"secret[ \t\n;]*[^\n]*$").is_match(&text[near]);
        let message = if is_secret { "an error in or after the shared secret" } else { error.message() };
        let rest = if code == Code::Syntax { "; no DRBD resource was checked" } else { "" };
        let finding = report.add(code, &self.at(span), format!("drbdadm refuses this: {message}{rest}"));
        if let Some(advice) = error.advice() {
            finding.mend(advice);
        }
        // Our limits and rules are those of 8.4.
        if code == Code::Invalid && self.parsed.unsupported.iter().any(|other| other.span.file == span.file) {
            finding.reason = format!("DRBD 8.4 refuses this, though other versions may not: {message}");
            finding.note_if(true);
        }
    }

    fn report_unsupported(&self, report: &mut Report) {
        for statements in self.parsed.unsupported.chunk_by(|a, b| a.span.file == b.span.file) {
            let mut keywords: Vec<_> = statements.iter().filter_map(|s| self.words(s.span).next()).collect();
            keywords.sort_unstable();
            keywords.dedup();
            let reason = format!(
                "Lockstep mirrors between two nodes as DRBD 8.4 does, and would not accept these as written here: {}",
                text::list(keywords)
            );
            report.add(Code::Unsupported, &self.at(statements[0].span), reason);
        }
    }

    /// Reports files in drbd.d that drbd.conf does not include. Suffixes such as .bak or .disabled show that
    /// this is deliberate.
    fn report_stray_files(&self, report: &mut Report) {
        let included = self.parsed.included.iter().filter_map(|path| self.root.optional(path));
        let included: BTreeSet<_> = included.map(|document| document.file.clone()).collect();
        for path in self.root.glob("/etc/drbd.d/*") {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if !regex!(r"^[^.~]+(\.(conf|cfg|res|resource))?$").is_match(&name) {
                continue;
            }
            let Some(document) = self.root.optional(&path).filter(|file| !included.contains(&file.file))
            else {
                continue;
            };
            let Some((at, words)) = document.records().next() else { continue };
            let is_taken = |name: &str| self.root.exists(&path.with_file_name(name));
            let mend = match words[0].split('{').next().unwrap_or_default() {
                _ if name.ends_with(".res") || name == "global_common.conf" => {
                    format!("add `include \"drbd.d/{name}\";` to drbd.conf, or delete the file")
                }
                "resource" => format!("rename it to {}", Path::new(&*name).with_extension("res").display()),
                "global" | "common" if !is_taken("global_common.conf") => {
                    "rename it to global_common.conf".into()
                }
                "global" | "common" | "syncer" | "net" | "disk" | "rate" => {
                    "move its settings into global_common.conf and delete it".into()
                }
                _ => continue,
            };
            let reason = format!("drbd.conf does not include {name}, so nothing in it has any effect");
            // The package's own file stays behind when everything is written into drbd.conf.
            report
                .add(Code::DrbdFileNotIncluded, &at, reason)
                .mend(mend)
                .note_if(name == "global_common.conf");
        }
    }

    fn resource(&self, resource: &model::Resource) -> Resource {
        let name = resource.name.text.clone();
        let sections = &resource.sections;
        let of_volume = resource.hosts.iter().flat_map(|host| &host.volumes).take(1).map(|v| &v.disk_options);
        let all = [&sections.net, &sections.disk, &sections.handlers].into_iter().chain(of_volume);
        let settings: Vec<_> = all.flatten().cloned().collect();
        let mut options = BTreeMap::new();
        let mut set =
            |name: &str, text: &str, span| options.insert(name.into(), Value::new(text, self.at(span)));
        for setting in &settings {
            set(
                setting.option.name,
                if setting.option.is_secret() { "" } else { &setting.value },
                setting.span,
            );
        }
        if let Some(node) = sections.become_primary_on.first() {
            set("become-primary-on", &node.text, node.span);
        }
        let mut is_complete = true;
        for statement in self.parsed.unsupported.iter().filter(|s| s.resource.iter().all(|own| *own == name))
        {
            let words: Vec<_> = self.words(statement.span).collect();
            is_complete &= !words.iter().any(|word| ["net", "disk"].contains(word));
            if let [option, value] = words[..] {
                set(option, value, statement.span);
            }
        }
        let hosts = resource.hosts.iter().map(|host| self.host(host)).collect();
        let version_9 = self.version_9.map(|span| self.at(span));
        Resource { name, at: self.at(resource.name.span), hosts, settings, options, is_complete, version_9 }
    }

    fn host(&self, host: &model::Host) -> Host {
        let text =
            |word: &Option<model::Word>| word.as_ref().map(|word| word.text.clone()).unwrap_or_default();
        Host {
            name: host.names_text(),
            at: self.at(host.span),
            is_fixed: host.selector == HostSelector::Named && host.names.len() == 1,
            is_floating: host.selector == HostSelector::Floating,
            address: host.address.as_ref().map(|a| (SocketAddr::new(a.ip, a.port), self.at(a.span))),
            volumes: host.volumes.iter().map(|volume| (text(&volume.device), text(&volume.disk))).collect(),
        }
    }
}
