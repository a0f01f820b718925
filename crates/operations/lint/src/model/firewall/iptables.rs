//! The format of iptables-save, in which ufw keeps its rules as well.

use super::{Condition, Dialect, Firewall, Verdict};
use crate::input::{Document, Root};

/// The paths at which packages and common guides save iptables rules.
const PATHS: &[&str] = &[
    "/etc/iptables/rules.v4",
    "/etc/iptables/rules",
    "/etc/iptables/iptables.rules",
    "/etc/iptables.rules",
    "/etc/iptables.up.rules",
    "/etc/network/iptables.up.rules",
];

/// The iptables match modules for which `-m NAME` alone does not restrict a rule; only their options do.
const PLAIN_MODULES: &[&str] = &["tcp", "udp", "state", "conntrack", "multiport", "comment"];

/// Reads the files saved by iptables-save. Red Hat ships restrictive default rules, so its file is read only
/// if `with_service` is true, meaning that the iptables service may run.
pub fn read_saved(root: &Root, with_service: bool) -> impl Iterator<Item = Firewall> {
    let paths = PATHS.iter().copied().chain(with_service.then_some("/etc/sysconfig/iptables"));
    paths.filter_map(|path| root.document(path)).map(|document| {
        let mut firewall = Firewall::new(Dialect::Iptables);
        firewall.inputs.insert("INPUT".into(), None);
        load(&mut firewall, &document);
        firewall
    })
}

pub fn read_ufw(root: &Root) -> Option<Firewall> {
    let settings = root.document("/etc/ufw/ufw.conf");
    if settings.is_some_and(|file| file.variable("ENABLED").is_none_or(|(_, value)| value != "yes")) {
        return None;
    }
    let user = root.document("/etc/ufw/user.rules").or_else(|| root.document("/lib/ufw/user.rules"))?;
    let defaults = root.document("/etc/default/ufw");
    let policy = defaults.as_ref().and_then(|file| file.variable("DEFAULT_INPUT_POLICY"));
    let (at, policy) = policy.unwrap_or((user.at(0), "DROP"));
    let mut firewall = Firewall::new(Dialect::Ufw);
    // ufw creates these chains and jumps itself.
    for chain in ["ufw-before-input", "ufw-user-input", "ufw-after-input"] {
        firewall.chains.entry(chain.into()).or_default();
        firewall.append("INPUT", at.clone(), Vec::new(), Verdict::Jump(chain.into()));
    }
    firewall.inputs.insert("INPUT".into(), (policy != "ACCEPT").then_some(at));
    let others =
        ["/etc/ufw/before.rules", "/etc/ufw/after.rules"].into_iter().filter_map(|path| root.document(path));
    others.chain([user]).for_each(|document| load(&mut firewall, &document));
    (!root.has_failed("/etc/ufw")).then_some(firewall)
}

fn load(firewall: &mut Firewall, document: &Document) {
    // Quoted comments can look like options, and packet counters precede rules.
    let document = document.map(|line| {
        let plain =
            regex!(r#"--(comment|log-prefix) +"(\\.|[^"])*"|\[[0-9]+:[0-9]+\]"#).replace_all(line, "");
        plain.replace('"', "")
    });
    let mut is_filter = true;
    for (at, words) in document.records() {
        match words[..] {
            [table] if table.starts_with('*') => is_filter = table == "*filter",
            _ if !is_filter => {}
            [":INPUT", policy, ..] | ["-P", "INPUT", policy] => {
                firewall.chains.entry("INPUT".into()).or_default();
                firewall.inputs.insert("INPUT".into(), (policy == "DROP").then_some(at));
            }
            [chain, ..] if chain.starts_with(':') => {
                firewall.chains.entry(chain[1..].into()).or_default();
            }
            [action @ ("-A" | "--append" | "-I" | "--insert"), chain, ref options @ ..] => {
                let position = options.first().and_then(|word| word.parse::<usize>().ok());
                let Some((conditions, verdict)) = rule(&options[position.iter().len()..]) else { continue };
                let rules = firewall.chains.entry(chain.into()).or_default();
                let is_inserted = ["-I", "--insert"].contains(&action);
                let index = if is_inserted { position.unwrap_or(1).saturating_sub(1) } else { usize::MAX };
                rules.insert(index.min(rules.len()), super::Rule { at, conditions, verdict });
            }
            _ => {}
        }
    }
}

/// Parses the options of an iptables rule into its match conditions and its verdict on matching packets.
/// Returns `None` for a rule without a verdict, such as one that only logs.
fn rule(words: &[&str]) -> Option<(Vec<Condition>, Verdict)> {
    let mut conditions = Vec::new();
    let mut target = None;
    for option in words.chunk_by(|word, next| *word == "!" || !(next.starts_with('-') || *next == "!")) {
        let values: Vec<_> = option.iter().skip(1).flat_map(|value| value.split(',')).collect();
        conditions.extend(match (option[0], &values[..]) {
            ("-j" | "--jump", [name]) => {
                target = Some(*name);
                None
            }
            // Not followed: the packet may be accepted there.
            ("-g" | "--goto", _) => {
                target = Some("ACCEPT");
                Some(Condition::Unknown)
            }
            ("-m" | "--match", [module]) if PLAIN_MODULES.contains(module) => None,
            ("--comment" | "--reject-with" | "--syn", _)
            | ("-p" | "--protocol", ["all" | "0"])
            | ("-s" | "-d", ["0.0.0.0/0" | "0/0"]) => None,
            (_, []) => Some(Condition::Unknown),
            ("-p" | "--protocol", _) => Some(Condition::protocols(&values)),
            ("--dport" | "--dports" | "--destination-port", _) => Some(Condition::ports(&values)),
            ("-s" | "--source", _) => Some(Condition::sources(&values)),
            ("-i" | "--in-interface", _) => Some(Condition::interfaces(&values)),
            ("--state" | "--ctstate", _) => Condition::states(&values),
            _ => Some(Condition::Unknown),
        });
    }
    let verdict = match target? {
        "ACCEPT" => Verdict::Accept,
        "DROP" | "REJECT" => Verdict::Drop,
        "RETURN" => Verdict::Return,
        "LOG" | "NFLOG" | "ufw-logging-deny" | "ufw-skip-to-policy-input" => return None,
        chain => Verdict::Jump(chain.into()),
    };
    Some((conditions, verdict))
}
