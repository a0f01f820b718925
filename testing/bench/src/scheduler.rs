//! `bench scheduler`: the time that `crm_simulate` takes for a large cluster, beside Pacemaker's.
//!
//! Each time is that of the whole program: it reads the CIB, schedules, and prints the status and the summary.

use std::fmt::Write;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use crate::figure::{Figure, Goal};
use crate::report::Report;
use crate::{Effort, program};

const PACEMAKER: &str = "/usr/sbin/crm_simulate";
const NODES: usize = 32;
const PRIMITIVES: usize = 500;
const GROUPS: usize = 80;
const GROUP_SIZE: usize = 4;
const SECONDS_MAX: f64 = 1.0;

pub fn run(effort: Effort) -> anyhow::Result<Report> {
    let directory = tempfile::tempdir()?;
    let [cold, running, lost] = ["cold", "running", "lost"].map(|name| directory.path().join(name));
    std::fs::write(&cold, cib())?;
    program::output(ours(&cold).args(["--simulate", "--quiet", "--save-output"]).arg(&running))?;
    program::output(ours(&running).args(["--node-fail", "node2", "--quiet", "--save-input"]).arg(&lost))?;
    let mut report = Report::new(effort.seconds);
    for (name, file) in [("cold start", &cold), ("one node lost", &lost)] {
        let name = format!("{NODES} nodes, {PRIMITIVES} resources, {name}");
        compare(&name, file, effort.rounds, &mut report)?;
    }
    Ok(report)
}

fn ours(file: &Path) -> Command {
    let mut command = Command::new(fixtures::program());
    command.args(["crm_simulate", "--xml-file"]).arg(file);
    command
}

fn pacemakers(file: &Path) -> Command {
    let mut command = Command::new(PACEMAKER);
    // It works on a copy of the CIB, which would go to /var/lib/pacemaker.
    command.arg("--xml-file").arg(file).envs(file.parent().map(|directory| ("CIB_shadow_dir", directory)));
    command
}

/// The seconds that a run takes, and the sorted lines of its transition summary.
fn measure(mut command: Command) -> anyhow::Result<(f64, Vec<String>)> {
    let began = Instant::now();
    let output = program::output(command.arg("--run"))?;
    let seconds = began.elapsed().as_secs_f64();
    let lines = output.lines().skip_while(|line| *line != "Transition Summary:").skip(1);
    let mut actions: Vec<String> =
        lines.map(|line| Vec::from_iter(line.split_whitespace()).join(" ")).collect();
    anyhow::ensure!(!actions.is_empty(), "{command:?} scheduled nothing");
    actions.sort();
    Ok((seconds, actions))
}

fn compare(name: &str, file: &Path, rounds: usize, report: &mut Report) -> anyhow::Result<()> {
    let figure = |who: &str, goal| Figure {
        what: format!("{name}: {who}, median of {rounds}"),
        unit: "s",
        goal,
        values: Vec::new(),
    };
    let mut own = figure("Lockstep", Some(Goal::AtMost(SECONDS_MAX)));
    let mut other = figure("Pacemaker", None);
    let mut differing: usize = 0;
    for _ in 0..rounds {
        let (seconds, actions) = measure(ours(file))?;
        own.values.push(seconds);
        if Path::new(PACEMAKER).exists() {
            let (seconds, expected) = measure(pacemakers(file))?;
            other.values.push(seconds);
            let missing = |of: &[String], from: &[String]| {
                of.iter().filter(|line| from.binary_search(line).is_err()).count()
            };
            differing = missing(&expected, &actions).max(missing(&actions, &expected));
        }
    }
    if other.values.is_empty() {
        report.figures.push(own);
        report.absent.push(format!("{name}: Pacemaker, because {PACEMAKER} is not installed"));
        return Ok(());
    }
    let ratio = own.median() / other.median();
    report.figures.extend([
        own,
        other,
        Figure::once(format!("{name}: Lockstep / Pacemaker"), ratio, "", Some(Goal::AtMost(1.0))),
        Figure::once(
            format!("{name}: summary lines that differ"),
            differing as f64,
            "",
            Some(Goal::AtMost(0.0)),
        ),
    ]);
    Ok(())
}

/// A cluster whose nodes are online and have not probed anything. It has a fence device, a clone that the groups
/// need, a promotable clone, groups with preferred nodes, and pairs of ordered and colocated primitives.
fn cib() -> String {
    let primitive = |id: &str| {
        format!(
            r#"<primitive id="{id}" class="ocf" provider="pacemaker" type="Dummy">
            <instance_attributes id="{id}-i"><nvpair id="{id}-state" name="state" value="/run/{id}"/></instance_attributes>
            <operations><op id="{id}-monitor" name="monitor" interval="10s"/></operations></primitive>"#
        )
    };
    let (mut nodes, mut states, mut constraints): (String, String, String) = Default::default();
    for id in 1..=NODES {
        let _ = writeln!(nodes, r#"<node id="{id}" uname="node{id}"/>"#);
        let _ = writeln!(
            states,
            r#"<node_state id="{id}" uname="node{id}" in_ccm="true" crmd="online" join="member" expected="member">
            <transient_attributes id="{id}"><instance_attributes id="status-{id}">
            <nvpair id="status-{id}-db" name="master-db" value="{id}"/>
            </instance_attributes></transient_attributes></node_state>"#
        );
    }
    let mut resources = format!(
        r#"<primitive id="fence" class="stonith" type="fence_dummy"/>
        <clone id="storage"><meta_attributes id="storage-m"><nvpair id="storage-i" name="interleave" value="true"/>
        </meta_attributes>{}</clone>
        <clone id="dbs"><meta_attributes id="dbs-m"><nvpair id="dbs-p" name="promotable" value="true"/>
        </meta_attributes>{}</clone>"#,
        primitive("mount"),
        primitive("db")
    );
    let mut follow = |then: &str, first: &str| {
        let _ = writeln!(
            constraints,
            r#"<rsc_order id="{then}-after" first="{first}" then="{then}"/>
            <rsc_colocation id="{then}-with" rsc="{then}" with-rsc="{first}" score="INFINITY"/>"#
        );
    };
    let mut locations = String::new();
    for group in 0..GROUPS {
        let members: String =
            (0..GROUP_SIZE).map(|member| primitive(&format!("g{group}-{member}"))).collect();
        let _ = writeln!(resources, r#"<group id="g{group}">{members}</group>"#);
        follow(&format!("g{group}"), "storage");
        let node = group % NODES + 1;
        let _ = writeln!(
            locations,
            r#"<rsc_location id="g{group}-home" rsc="g{group}" node="node{node}" score="50"/>"#
        );
    }
    for single in 0..PRIMITIVES - GROUPS * GROUP_SIZE - 3 {
        resources += &primitive(&format!("p{single}"));
        if single % 2 == 1 {
            follow(&format!("p{single}"), &format!("p{}", single - 1));
        }
    }
    format!(
        r#"<cib crm_feature_set="3.16.1" validate-with="pacemaker-3.7" epoch="1" num_updates="0" admin_epoch="0"
        have-quorum="1" dc-uuid="1"><configuration><crm_config/><nodes>{nodes}</nodes><resources>{resources}</resources>
        <constraints>{constraints}{locations}</constraints><rsc_defaults><meta_attributes id="defaults">
        <nvpair id="stickiness" name="resource-stickiness" value="100"/></meta_attributes></rsc_defaults>
        </configuration><status>{states}</status></cib>"#
    )
}
