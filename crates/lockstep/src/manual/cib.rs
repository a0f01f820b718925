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
    ("stonith-timeout", "The default is 120 seconds, not 60."),
    (
        "stonith-enabled",
        "If it is not set and there is no fence device, resources still start. Pacemaker starts none, and its `crm_verify` \
         demands a device or `stonith-enabled=false`.",
    ),
    (
        "no-quorum-policy",
        "Under every policy, a node without quorum stops `ocf:lockstep:drbd`, and whatever depends on it or on GFS2. The lock \
         manager and GFS2 wait for quorum.",
    ),
    (
        "constraints",
        "One that names a resource inside a clone applies to the clone, even before the resource has run.",
    ),
    ("notify", "`ocf:lockstep:drbd` is notified even if its clone does not ask for it."),
    (
        "role of rsc_location",
        "It also applies to rules that have no role of their own. Pacemaker 2.1 ignores it there.",
    ),
    ("empty values", "An option with an empty value counts as not set."),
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
    page.heading("Precedence");
    page.text(
        "A resource's own values override those of its group, then those of its clone, and then `rsc_defaults`. Among the \
         sets of one resource and its template, the highest `score` counts, and of equal ones the last, as in Pacemaker \
         2.1; a template's sets come before the resource's own. The attributes of an `op` override its meta-attributes, \
         which override `op_defaults`.\n\nExpressions over node attributes work in location constraints and in the \
         parameters of resources and operations. Elsewhere they are false. A date without an offset is in the local time \
         zone. `rsc-pattern` is matched against top-level resources. Sets and patterns may relate up to 100,000 pairs.",
    );
    page.heading("Differences from Pacemaker");
    DIFFERENCES.iter().for_each(|(setting, difference)| page.define(*setting, *difference));
    for (index, heading) in HEADINGS.into_iter().enumerate() {
        page.heading(heading);
        for row in table::rows() {
            let (section, preposition, contexts) = place(row.scope());
            if section == index {
                let names = Vec::from_iter(row.names()).join(", ");
                let contexts = contexts.replace(' ', ", ");
                let term =
                    if contexts.is_empty() { names } else { format!("{names} ({preposition} {contexts})") };
                page.define(term, description(row));
            }
        }
    }
}

/// Returns where lockstep-cib(5) lists the names of a CIB scope: the index of the heading, and a preposition
/// and its object that say where the names apply, such as "of" and "clone".
fn place(scope: Scope<'static>) -> (usize, &'static str, &'static str) {
    match scope {
        Scope::Property => (0, "", ""),
        Scope::NodeAttribute => (1, "", ""),
        Scope::Meta(elements) => (2, "of", elements),
        Scope::FenceParameter => (3, "", ""),
        Scope::Agent => (4, "", ""),
        Scope::Child(parents) => (5, "in", parents),
        Scope::Attribute(elements) => (6, "of", elements),
        Scope::Value(settings) => (7, "for", settings),
    }
}

fn description(row: &Row) -> String {
    let mut text = row.support().to_string();
    if matches!(row.support(), Support::Unsupported(Risk::Unsafe, _)) {
        text += " Unsafe.";
    }
    if row.accepted().next().is_some() {
        text += &format!(" Accepted with the value `{}`.", Vec::from_iter(row.accepted()).join("` or `"));
    }
    text
}
