//! `crm` on a CIB file.

use std::io::Write;
use std::process::{Command, Output, Stdio};

use tempfile::NamedTempFile;

/// The resource `running` is active on the node a.
const CIB: &str = r#"<cib validate-with="pacemaker-3.9" epoch="1" num_updates="0" admin_epoch="0" have-quorum="1" dc-uuid="1">
<configuration><crm_config/><nodes><node id="1" uname="a"/><node id="2" uname="b"/></nodes>
<resources><primitive id="running" class="ocf" provider="lockstep" type="anything"/></resources><constraints/></configuration>
<status><node_state id="1" uname="a" in_ccm="true" crmd="online" join="member" expected="member"><lrm id="1"><lrm_resources>
<lrm_resource id="running" class="ocf" provider="lockstep" type="anything">
<lrm_rsc_op id="running_last_0" operation="start" interval="0" call-id="1" rc-code="0" op-status="0"/>
</lrm_resource></lrm_resources></lrm></node_state>
<node_state id="2" uname="b" in_ccm="true" crmd="online" join="member" expected="member"/></status></cib>"#;

const ADDRESS: &str = "ocf:lockstep:IPaddr2 params ip=192.0.2.1";

struct Cib(NamedTempFile);

impl Cib {
    fn new() -> Self {
        let file = NamedTempFile::new().unwrap();
        std::fs::write(file.path(), CIB).unwrap();
        Self(file)
    }

    fn output(&self, line: &str, input: &str, editor: &str) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lockstep"));
        command.arg("crm").args(line.split_whitespace()).env("CIB_file", self.0.path()).env("VISUAL", editor);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        child.wait_with_output().unwrap()
    }

    fn with_input(&self, line: &str, input: &str) -> String {
        let output = self.output(line, input, "false");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn run(&self, line: &str) -> String {
        self.with_input(line, "")
    }

    /// Asserts that a command fails with this text, and changes nothing.
    fn refuses(&self, line: &str, input: &str, reason: &str) {
        let before = self.run("configure show");
        let output = self.output(line, input, "false");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(reason), "{line}: {error}");
        assert_eq!(self.run("configure show"), before);
    }

    /// The statements of the selected objects, each on one line.
    fn shown(&self, selectors: &str) -> String {
        self.run(&format!("configure show {selectors}")).replace(" \\\n\t", " ").trim_end().to_owned()
    }
}

#[test]
fn a_groups_setting_overrides_a_members_template_but_no_rule() {
    let cib = Cib::new();
    let opposite = "maintenance=false is-managed=true target-role=Started";
    let text = format!("rsc_template t {ADDRESS} meta {opposite}\nprimitive x @t\ngroup g x");
    cib.with_input("configure", &text);
    let ruled =
        format!("primitive y systemd:y meta 2: rule date gt 2001-01-01 {opposite} meta 1: priority=1");
    cib.with_input("configure", &ruled);
    for (command, setting) in [
        ("maintenance ID on", "maintenance=true"),
        ("unmanage ID", "is-managed=false"),
        ("stop ID", "target-role=Stopped"),
    ] {
        cib.run(&format!("resource {}", command.replace("ID", "g")));
        assert!(cib.shown("x").contains(setting), "{}", cib.shown("x"));
        cib.refuses(&format!("resource {}", command.replace("ID", "y")), "", "a rule in the meta-attributes");
    }
    let warning = cib.output("resource manage g", "", "false").stderr;
    assert!(String::from_utf8(warning).unwrap().contains("`x` stays unmanaged"));

    cib.with_input("configure", "primitive z systemd:z\nmodgroup g add z");
    cib.run("configure modgroup g remove z");
    assert!(cib.shown("z").contains("maintenance=true"), "{}", cib.shown("z"));
}

#[test]
fn an_incomplete_redefinition_is_refused() {
    let cib = Cib::new();
    cib.run(&format!("configure primitive x {ADDRESS}"));
    cib.refuses("configure primitive x ocf:lockstep:IPaddr2", "", "requires the parameter `ip`");
    cib.refuses("resource param x delete ip", "", "requires the parameter `ip`");
    for line in ["configure", "configure load update -"] {
        cib.refuses(line, &format!("primitive x {ADDRESS} \\\n"), "may be cut off");
    }
}

#[test]
fn a_service_that_has_yet_to_start_is_known_to_need_fencing() {
    let cib = Cib::new();
    cib.run("configure primitive web systemd:web");
    let assert_explains = |sentence: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lockstep"));
        command.args(["cluster", "explain", "--if-lost", "b"]).env("CIB_file", cib.0.path());
        let text = String::from_utf8(command.output().unwrap().stdout).unwrap();
        assert!(text.contains(sentence), "{text}");
    };
    assert_explains("must be fenced before the takeover of web");

    let unusable = "no fence device lists it and can run on another node; check power";
    for (rest, sentence) in [
        ("pcmk_host_list=B", "Fence devices: power."),
        ("pcmk_host_list=a", unusable),
        ("pcmk_host_list=b meta target-role=Stopped", unusable),
        ("pcmk_host_list=b\nlocation away power -inf: a", unusable),
    ] {
        cib.with_input("configure", &format!("primitive power stonith:fence_absent params {rest}"));
        assert_explains(sentence);
    }
}

#[test]
fn after_a_refused_line_at_a_terminal_only_commit_stores() {
    for (ending, is_stored) in
        [("quit", false), ("up", false), ("refresh\nquit", false), ("commit\nquit", true)]
    {
        let cib = Cib::new();
        let input = NamedTempFile::new().unwrap();
        std::fs::write(&input, format!("primitive x {ADDRESS}\nmodgroup absent add x\n{ending}\n")).unwrap();
        let mut terminal = Command::new("script");
        terminal.args(["-qec", "\"$LOCKSTEP\" crm configure", "/dev/null"]);
        terminal.env("LOCKSTEP", env!("CARGO_BIN_EXE_lockstep")).env("CIB_file", cib.0.path());
        let output = terminal.stdin(input.reopen().unwrap()).output().unwrap();
        let shown = String::from_utf8_lossy(&output.stdout);
        assert_eq!(cib.shown("").contains("primitive x"), is_stored, "{ending}: {shown}");
        assert_eq!(output.status.success(), ending.contains('\n'), "{ending}: {shown}");
    }
}

#[test]
fn a_file_that_cannot_grow_keeps_its_cib() {
    let cib = Cib::new();
    let before = cib.run("configure show");
    let line = format!("configure primitive x {ADDRESS} description={}", "x".repeat(4096));
    let limited = format!("trap '' XFSZ; ulimit -f 4; exec \"$0\" crm -F {line}");
    let mut shell = Command::new("sh");
    shell.args(["-c", &limited, env!("CARGO_BIN_EXE_lockstep")]).env("CIB_file", cib.0.path());
    let error = String::from_utf8(shell.output().unwrap().stderr).unwrap();
    assert!(error.contains("File too large"), "{error}");
    assert_eq!(cib.run("configure save -"), before);
}

#[test]
fn crm_resource_changes_nothing_when_it_fails() {
    let cib = Cib::new();
    let before = cib.run("configure show");
    let earlier = NamedTempFile::new().unwrap();
    std::fs::write(earlier.path(), "kept").unwrap();
    for (line, reason) in [
        ("-r running -M -N b --output-to /absent/file".to_owned(), "cannot write the output"),
        ("-r running -D -t group".to_owned(), "use `-t primitive`"),
        (format!("-r absent -q --output-to {}", earlier.path().display()), "not found"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lockstep"));
        let output =
            command.arg("crm_resource").args(line.split(' ')).env("CIB_file", cib.0.path()).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(reason), "{line}: {error}");
        assert_eq!(cib.run("configure show"), before);
    }
    assert_eq!(std::fs::read_to_string(earlier.path()).unwrap(), "kept");
}

#[test]
fn a_misspelling_is_refused_only_when_it_is_new() {
    let cib = Cib::new();
    cib.refuses("configure primitive x ocf:lockstep:IPadr2", "", "did you mean `ocf:lockstep:IPaddr2`?");
    cib.refuses("configure primitive x ocf:lockstep:IPaddr2 ipp=192.0.2.1", "", "did you mean `ip`?");
    cib.refuses("resource param running set binfil /bin/true", "", "did you mean `binfile`?");
    cib.run(&format!("-F configure primitive x {ADDRESS} nicc=eth0"));
    cib.run("configure monitor x 10s:20s");
    assert_eq!(
        cib.shown("x"),
        format!("primitive x {ADDRESS} nicc=eth0 op monitor interval=10s timeout=20s")
    );
    cib.refuses(&format!("configure primitive x {ADDRESS} nicc=eth0 cidr_netmas=8"), "", "`cidr_netmask`");
}

#[test]
fn a_script_changes_levels_and_is_stored_whole_or_not_at_all() {
    let cib = Cib::new();
    let script = format!(
        "conf\n group g x\n prim x {ADDRESS}\n primitive y {ADDRESS}\n verify\n commit\n modgroup g add y before x\n rename g site\n\
         up\nconfigure tag both: site running\nres stop both\nnode\n standby b\nexit\nnode standby a\n"
    );
    cib.refuses("", &script.replace("add y", "add z"), "`z` does not exist");
    cib.refuses("", &script.replace("modgroup", "modgrup"), "standard input:7");
    cib.with_input("", &script);
    assert_eq!(cib.shown("site"), "group site y x meta target-role=Stopped");
    cib.run("configure modgroup site remove x");
    assert!(cib.shown("x").ends_with("meta target-role=Stopped"), "{}", cib.shown("x"));
    assert_eq!(cib.shown("type:node"), "node 1: a\nnode 2: b attributes standby=on");
    cib.with_input("configure", "property batch-limit=1\ncommit\nexit\nproperty migration-limit=2\n");
    assert!(cib.shown("type:property").ends_with("batch-limit=1 migration-limit=2"));
}

#[test]
fn a_running_resource_is_neither_renamed_nor_erased_without_force() {
    let cib = Cib::new();
    assert_eq!(cib.run("resource locate running"), "resource running is running on: a\n");
    cib.refuses("configure rename running other", "", "`running` is running");
    cib.refuses("configure erase", "", "`running` is running");
    cib.run("--force configure erase");
    assert_eq!(cib.shown(""), "node 1: a\nnode 2: b");
}

#[test]
fn a_ban_survives_a_move_until_it_is_cleared() {
    let cib = Cib::new();
    cib.run("resource ban running a");
    cib.run("resource migrate running b");
    assert!(cib.shown("cli-ban-*").ends_with("-inf: a") && cib.shown("cli-prefer-*").ends_with(" inf: b"));
    cib.run("resource move running b PT1H");
    assert!(cib.shown("cli-prefer-*").contains("date lt"));
    cib.run("resource clear running");
    assert_eq!(cib.shown("type:location"), "");
}

#[test]
fn attributes_and_maintenance_are_set_where_they_belong() {
    let cib = Cib::new();
    let script =
        "configure clone all running\nresource stop all\nresource start running\nresource maintenance all
        resource meta all set priority -5\nresource param running set binfile /bin/true\nnode maintenance a
        node attribute b set site west\nnode utilization b set cpu 4\nmaintenance on";
    cib.with_input("", script);
    assert_eq!(cib.shown("all"), "clone all running meta target-role=Started maintenance=true priority=-5");
    assert_eq!(cib.run("resource param running show binfile"), "/bin/true\n");
    assert_eq!(
        cib.shown("a b"),
        "node 1: a attributes maintenance=true\nnode 2: b attributes site=west utilization cpu=4"
    );
    assert!(cib.shown("type:property").ends_with("maintenance-mode=true"));
}

#[test]
fn editing_and_loading_touch_only_what_they_name() {
    let cib = Cib::new();
    cib.with_input("configure", &format!("primitive x {ADDRESS}\nprimitive y {ADDRESS}\ngroup g x y"));
    let before = cib.run("configure show xml");
    assert!(
        cib.output("configure edit x g", "", "sed -i -e s/192.0.2.1/192.0.2.7/ -e /^group/d")
            .status
            .success()
    );
    assert_eq!(cib.shown("x y type:group").matches("192.0.2.7").count(), 1);
    assert_eq!(cib.shown("type:group"), "");
    cib.with_input("configure load xml replace -", &before);
    assert_eq!(cib.shown("x g"), format!("primitive x {ADDRESS}\ngroup g x y"));
}

#[test]
fn an_edit_neither_renames_a_running_resource_nor_empties_the_configuration() {
    let cib = Cib::new();
    let before = cib.run("configure show");
    for (editor, reason) in
        [("sed -i s/running/other/", "would become `other`"), ("truncate -s 0", "defines nothing")]
    {
        let error = String::from_utf8(cib.output("configure edit", "", editor).stderr).unwrap();
        assert!(error.contains(reason), "{error}");
        if let Some((_, saved)) = error.trim_end().split_once("saved in ") {
            std::fs::remove_file(saved).unwrap();
        }
        assert_eq!(cib.run("configure show"), before);
    }
}

#[test]
fn an_edit_keeps_what_others_change_meanwhile() {
    let cib = Cib::new();
    cib.with_input(
        "configure",
        &format!("primitive x {ADDRESS}\nprimitive y {ADDRESS}\nlocation l x 100: a"),
    );
    let edit = |meanwhile: &str, script: &str| {
        let editor = format!("{} crm {meanwhile}; sed -i {script}", env!("CARGO_BIN_EXE_lockstep"));
        cib.output("configure edit", "", &editor)
    };
    assert!(edit("resource stop y", "s/100:/200:/").status.success());
    assert!(edit("node standby b", "s/200:/300:/").status.success());
    assert!(cib.shown("y").contains("target-role=Stopped") && cib.shown("l").contains("300:"));
    assert_eq!(cib.run("node show"), "a: online\nb: standby\n");

    let error = String::from_utf8(edit("resource stop x", "s/192.0.2.1/192.0.2.7/").stderr).unwrap();
    assert!(error.contains("another command has changed `x`"), "{error}");
    std::fs::remove_file(error.trim_end().rsplit(' ').next().unwrap()).expect("the edited text is saved");
    assert!(cib.shown("x").contains("target-role=Stopped") && !cib.shown("").contains("192.0.2.7"));
    cib.refuses("configure load replace -", "", "defines nothing");
}

#[test]
fn a_saved_configuration_stays_until_its_successor_is_whole() {
    let cib = Cib::new();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("saved");
    cib.run(&format!("configure save {}", file.display()));
    let saved = std::fs::read_to_string(&file).unwrap();
    let script = format!("trap '' XFSZ; ulimit -f 0; exec $0 crm configure save {}", file.display());
    let mut command = Command::new("sh");
    command.args(["-c", &script, env!("CARGO_BIN_EXE_lockstep")]).env("CIB_file", cib.0.path());
    assert_eq!(command.output().unwrap().status.code(), Some(1));
    assert!(saved.contains("primitive running") && std::fs::read_to_string(&file).unwrap() == saved);
    assert_eq!(directory.path().read_dir().unwrap().count(), 1);
}

#[test]
fn agents_are_listed_and_described() {
    let cib = Cib::new();
    assert!(
        cib.run("ra classes").lines().any(|line| line.starts_with("ocf / ") && line.contains("lockstep"))
    );
    assert!(cib.run("ra list ocf lockstep").lines().any(|line| line == "IPaddr2"));
    assert!(cib.run("ra info ocf:lockstep:IPaddr2").contains("\nip*"));
    cib.refuses("ra info ocf:lockstep:IPadr2", "", "did you mean");
}

#[test]
fn clearing_a_clone_removes_the_bans_that_name_its_primitive() {
    let cib = Cib::new();
    cib.run("configure clone all running");
    cib.run("resource ban running b");
    cib.run("resource clear all");
    assert_eq!(cib.shown("type:location"), "");
}

#[test]
fn a_clone_on_several_nodes_is_not_moved_from_an_arbitrary_one() {
    let cib = Cib::new();
    let history = &CIB[CIB.find("<lrm id").unwrap()..CIB.find("</node_state>").unwrap()];
    std::fs::write(cib.0.path(), CIB.replace("/></status>", &format!(">{history}</node_state></status>")))
        .unwrap();
    cib.run("configure clone all running");
    cib.refuses("resource move all", "", "active in 2 locations");
}
