//! lockstep-cib(5), generated from the table that validates the CIB.

use cluster_cib::table::{self, Row, Scope};
use support::{Risk, Support};

use super::page::Page;

const HEADINGS: [&str; 8] = [
    "Cluster properties",
    "Node attributes",
    "Meta-attributes",
    "Parameters of fence devices",
    "Agents",
    "Elements",
    "Attributes",
    "Values",
];

const DIFFERENCES: &[(&str, &str)] = &[
    (
        "notify",
        "An agent is notified only after a peer has started or was lost, and before a node without quorum demotes it.",
    ),
    (
        "interleave",
        "An instance waits only for the instance of an earlier clone on its own node, if there is one, even by default.",
    ),
    (
        "promotion",
        "An instance is promoted only if its agent has set a promotion score. A location score alone is not enough.",
    ),
    ("op monitor", "Without a role it also monitors a promoted instance."),
    ("lsb", "An init script is run through systemd, which may not notice that its daemon has died."),
    (
        "fence devices",
        "Any member runs any device, so a location constraint disables one only if it bans it from all nodes. \
      The default timeout is 120 seconds.",
    ),
    (
        "crm_verify",
        "Pacemaker's check also demands a fence device or `stonith-enabled=false`. Lockstep adds neither.",
    ),
];

pub fn write(page: &mut Page) {
    page.heading("Description");
    page.text(
        "Lockstep keeps Pacemaker's /var/lib/pacemaker/cib/cib.xml, which `crm configure` and `cibadmin` change. A change \
         that adds an unsupported or invalid setting is refused. If one is already stored, `crm configure verify`, \
         `lockstep status` and `lockstep lint` name it, and other changes still work.\n\nA stored setting that is marked \
         unsafe below holds the resources that it affects, and those that depend on them: they are not started, stopped, \
         promoted or demoted. Outside a resource or constraint it holds all resources. A fence device that has one is not \
         used. Unknown elements, unknown attributes and most invalid values are unsafe, too.\n\nProperties, \
         meta-attributes and node attributes may have names of your own, unless a name is a misspelling of one below. \
         The attributes of `op` also apply in `op_defaults`. A final `*` stands for any ending.",
    );
    page.heading("Differences from Pacemaker");
    DIFFERENCES.iter().for_each(|(setting, difference)| page.define(*setting, *difference));
    for (index, heading) in HEADINGS.into_iter().enumerate() {
        page.heading(heading);
        for row in table::rows() {
            let (section, preposition, contexts) = place(row.scope());
            if section == index {
                let names: String = Vec::from_iter(row.names()).join(", ");
                let contexts: String = contexts.replace(' ', ", ");
                let term =
                    if contexts.is_empty() { names } else { format!("{names} ({preposition} {contexts})") };
                page.define(term, description(row));
            }
        }
    }
}

/// Returns where lockstep-cib(5) lists the names of a CIB scope: the index of the heading, and a preposition
/// and its object that say where the names apply, such as "if" and "promotable".
fn place(scope: Scope<'static>) -> (usize, &'static str, &'static str) {
    match scope {
        Scope::Property => (0, "", ""),
        Scope::NodeAttribute => (1, "", ""),
        Scope::Meta(elements) => (2, "of", elements),
        Scope::FenceParameter => (3, "", ""),
        Scope::Agent => (4, "", ""),
        Scope::PromotableAgent => (4, "if", "promotable"),
        Scope::Child(parents) => (5, "in", parents),
        Scope::Attribute(elements) => (6, "of", elements),
        Scope::Value(settings) => (7, "for", settings),
    }
}

fn description(row: &Row) -> String {
    let mut text: String = row.support().to_string();
    if matches!(row.support(), Support::Unsupported(Risk::Unsafe, _)) {
        text += " Unsafe.";
    }
    if row.accepted().next().is_some() {
        text += &format!(" Accepted with the value `{}`.", Vec::from_iter(row.accepted()).join("` or `"));
    }
    text
}
