//! `crm_simulate`, `crm_mon` and `lockstep cluster explain` on CIB files.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use tempfile::TempDir;

const PACEMAKERS_CRM_MON: &str = "/usr/sbin/crm_mon";
const SCHEMA: &str = "/usr/share/pacemaker/api/api-result.rng";

/// A directory with cold.xml, in which nothing runs yet, and running.xml, the result of its first transition.
struct Files(TempDir);

impl Files {
    fn new() -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        fs::write(files.0.path().join("cold.xml"), include_str!("cluster.xml")).unwrap();
        files.print("crm_simulate -x cold.xml -S -O running.xml");
        files
    }

    /// Also writes failed.xml, in which a monitor has failed and a node is lost.
    fn with_failures() -> Self {
        let files = Self::new();
        files.print("crm_simulate -x running.xml -i web_monitor_10000@alpha=7 -f beta -I failed.xml");
        files
    }

    /// Runs a command line, which may start with `CIB_file=FILE`.
    fn run_with(&self, program: &str, line: &str) -> Output {
        let (variables, words): (Vec<&str>, Vec<&str>) =
            line.split(' ').partition(|word| word.starts_with("CIB_"));
        let mut command = Command::new(program);
        command.envs(variables.iter().filter_map(|variable| variable.split_once('=')));
        command.args(words).current_dir(self.0.path()).output().unwrap()
    }

    fn print(&self, line: &str) -> String {
        let output = self.run_with(env!("CARGO_BIN_EXE_lockstep"), line);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Asserts that the output has the parts in this order, with each run of blanks as one space.
    #[track_caller]
    fn shows(&self, line: &str, parts: &[&str]) {
        let text = self.print(line);
        let squeezed = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let mut rest = squeezed.as_str();
        for part in parts {
            rest = rest
                .split_once(part)
                .unwrap_or_else(|| panic!("`{part}` is missing or misplaced in\n{text}"))
                .1;
        }
    }

    #[track_caller]
    fn refuses(&self, line: &str, status: i32, message: &str) {
        let output = self.run_with(env!("CARGO_BIN_EXE_lockstep"), line);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(status) && errors.contains(message),
            "{line}: {}\n{errors}",
            output.status
        );
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap()
    }
}

fn are_installed(test: &str, paths: &[&str]) -> bool {
    let missing = paths.iter().find(|path| !Path::new(path).exists());
    missing.inspect(|path| eprintln!("skip {test}: no {path}")).is_none()
}

#[test]
fn a_simulated_transition_leaves_nothing_to_do() {
    let files = Files::new();
    let parts = [
        "Current cluster status:",
        "Transition Summary:",
        "Resource action: disk promote on alpha",
        "Resource action: web monitor=10000 on alpha",
        "Revised Cluster Status:",
        "Promoted: [ alpha ]",
        "web (ocf:heartbeat:apache): Started alpha",
    ];
    files.shows("crm_simulate -x cold.xml -S", &parts);
    files.shows(
        "crm_simulate -x running.xml -S",
        &["Transition Summary: Executing Cluster Transition: Revised"],
    );
}

#[test]
fn supposed_events_change_the_decision() {
    let files = Files::new();
    let simulate =
        |options: &str, parts: &[&str]| files.shows(&format!("crm_simulate -x running.xml {options}"), parts);
    simulate("-S -f alpha", &["Fencing alpha (reboot)", "web start on beta", "OFFLINE: [ alpha ]"]);
    simulate("-R -d alpha", &["Transition Summary:", "Start web ( beta )"]);
    simulate("-R -q false", &["Stop web ( alpha ) due to no quorum"]);
    let failure = "-c -i web_monitor_10000@alpha=7";
    simulate(
        &format!("-S {failure}"),
        &["Recover web ( alpha )", "web: migration-threshold=1000000 fail-count=1"],
    );
    simulate(
        &format!("-S {failure} -F web_stop_0@alpha=1"),
        &["failed with rc=1", "Node alpha: UNCLEAN (online)"],
    );
    simulate("-Q -s", &["mail allocation score on alpha: 50"]);
}

#[test]
fn graphs_have_the_transitions_actions() {
    let files = Files::new();
    files.print("crm_simulate -x running.xml -f alpha -G graph.xml -D graph.dot");
    let text = files.read("graph.xml");
    let graph = roxmltree::Document::parse(&text).unwrap();
    let start = graph
        .descendants()
        .find(|op| op.attribute("operation_key") == Some("mail_start_0") && op.has_children());
    assert_eq!(start.unwrap().first_element_child().unwrap().attribute("id"), Some("mail"));
    assert!(files.read("graph.dot").contains("\"ip_start_0 beta\" -> \"web_start_0 beta\""));
}

#[test]
fn mistakes_are_refused_by_name() {
    let files = Files::new();
    files.refuses("crm_simulate -x running.xml -f alhpa", 105, "did you mean `alpha`?");
    files.refuses("crm_simulate -x running.xml -S -F wbe_stop_0@alpha=1", 105, "did you mean `web`?");
    files.refuses("crm_simulate -x running.xml -g ticket", 64, "--ticket-grant is unsupported");
    files.refuses("crm_simulate -x running.xml -t tomorrow", 64, "ISO 8601");
    files.refuses("crm_simulate -x missing.xml", 66, "missing.xml");
    files.refuses("crm_mon --daemonize", 64, "--daemonize requires");
    files.refuses("crm_resource --list-cts", 64, "--list-cts is unsupported");
    files.refuses("crm -R status", 2, "--regression-tests is unsupported");
    files.refuses("crm_mon --include=nodez", 64, "nodes");
    files.refuses("cluster explain -x running.xml stie", 1, "did you mean `site`?");
    files.refuses("cluster explain -x running.xml site --if-lost Betta", 1, "there is no node `Betta`");
    let bundled = files.read("cold.xml").replace("<resources>", "<resources><bundle id=\"pod\"/>");
    fs::write(files.0.path().join("bundled.xml"), bundled).unwrap();
    files.refuses("crm_simulate -x bundled.xml -S", 78, "unsupported");
}

#[test]
fn the_status_says_why_a_resource_does_not_run() {
    let files = Files::new();
    files.shows(
        "CIB_file=running.xml crm_mon",
        &["Active Resources:", "Why Resources Are Not Running: * nowhere:", "never"],
    );
    assert!(!files.print("CIB_file=running.xml crm_mon --exclude=reasons").contains("nowhere"));
    files.shows(
        "CIB_file=running.xml crm_mon -s",
        &["CLUSTER OK: 3 nodes online, 7 resource instances configured"],
    );
}

#[test]
fn crm_mon_prints_what_pacemakers_does() {
    if !are_installed("crm_mon_prints_what_pacemakers_does", &[PACEMAKERS_CRM_MON]) {
        return;
    }
    let files = Files::with_failures();
    let comparable = |text: &str| -> Vec<String> {
        let lines =
            text.lines().filter(|line| !line.contains("Last updated") && !line.contains("last_update"));
        // Pacemaker assumes an old version of itself on a node that names none.
        let plain =
            |line: &str| line.replace(", feature set <3.15.1", "").replace(" feature_set=\"&lt;3.15.1\"", "");
        lines.filter(|line| !line.contains("<pacemaker-result")).map(plain).collect()
    };
    for options in [
        "-1",
        "-1rRfA",
        "-1nr",
        "-1tL",
        "-1br",
        "-1r --resource=public",
        "-1r --node=alpha",
        "--output-as=xml",
    ] {
        let expected = files.run_with(PACEMAKERS_CRM_MON, &format!("CIB_file=failed.xml {options}")).stdout;
        let shown = files.print(&format!("CIB_file=failed.xml crm_mon {options} --exclude=reasons"));
        assert_eq!(comparable(&shown), comparable(&String::from_utf8(expected).unwrap()), "{options}");
    }
}

#[test]
fn xml_is_valid_by_pacemakers_schema() {
    if !are_installed("xml_is_valid_by_pacemakers_schema", &[SCHEMA, "/usr/bin/xmllint"]) {
        return;
    }
    let files = Files::with_failures();
    for line in
        ["CIB_file=failed.xml crm_mon", "CIB_file=cold.xml crm_mon -n", "CIB_file=missing.xml crm_mon"]
    {
        files.run_with(
            env!("CARGO_BIN_EXE_lockstep"),
            &format!("{line} --output-as=xml --output-to=result.xml"),
        );
        let verdict = files.run_with("xmllint", &format!("--noout --relaxng {SCHEMA} result.xml"));
        assert!(verdict.status.success(), "{line}: {}", String::from_utf8_lossy(&verdict.stderr));
    }
    assert!(files.read("result.xml").contains("<status code=\"66\""));
}

#[test]
fn explain_names_constraints_and_scores() {
    let files = Files::new();
    files.shows(
        "cluster explain -x running.xml mail",
        &["mail runs on alpha.", "alpha: 50, chosen +50", "mail-home"],
    );
    files.shows(
        "cluster explain -x running.xml nowhere",
        &["is not running.", "Reason:", "-INFINITY", "never"],
    );
    let parts =
        ["site must run with the promoted disks (colocation site-with-data); disks is promoted on alpha"];
    files.shows("cluster explain -x running.xml site", &parts);
}

#[test]
fn explain_tells_fencing_from_takeover_under_the_lease() {
    let files = Files::new();
    let parts = [
        "disk would be promoted on beta",
        "web would move to beta",
        "keeps quorum",
        "No fencing is needed for power, disk, ip and web",
        "alpha must be fenced before the takeover of mail",
    ];
    files.shows("cluster explain -x running.xml --if-lost alpha", &parts);
    files.shows("cluster explain -x running.xml web --if-lost gamma", &["web is not affected"]);
    files.print("crm_simulate -x running.xml -d gamma -I two.xml");
    files.shows("cluster explain -x two.xml mail --if-lost beta", &["mail would NOT run", "loses quorum"]);
}
