//! What Pacemaker 3 and pcs 0.12 expect of the tools, which Debian 12's Pacemaker cannot judge.

use std::fs;
use std::os::unix::fs::symlink;

use crate::run;

const NOT_CONFIGURED: &str = "exit status: 6\n";
const SUCCESS: &str = "exit status: 0\n";

/// Runs `line` on an empty CIB of schema 4.0. `controld` is the agent, with a lock manager that is always running.
fn output_of(line: &str) -> String {
    let programs = tempfile::tempdir().unwrap();
    let directory = programs.path().to_str().unwrap();
    for name in ["cibadmin", "crm_attribute"] {
        symlink(env!("CARGO_BIN_EXE_lockstep"), programs.path().join(name)).unwrap();
    }
    for name in ["killall", "dlm_tool"] {
        symlink("/bin/true", programs.path().join(name)).unwrap();
    }
    let text = include_str!("../../agents/controld").replace("/usr/lib/lockstep/dlm/sbin", directory);
    fs::write(programs.path().join("controld"), text).unwrap();
    let line = format!("cibadmin --empty=pacemaker-4.0 > cib.xml; {line}");
    run(&format!("{directory}:/usr/bin:/bin"), "", &line).0
}

#[test]
fn crm_attribute_lists_the_cluster_options_for_pcs() {
    let output = output_of("crm_attribute --list-options=cluster --output-as=xml");
    assert!(output.contains("<parameter name=\"maintenance-mode\"") && output.ends_with(SUCCESS), "{output}");
}

#[test]
fn an_upgrade_does_not_lower_the_schema() {
    let output = output_of("cibadmin --upgrade --force && cibadmin --query --no-children");
    assert!(output.contains("validate-with=\"pacemaker-4.0\""), "{output}");
}

#[test]
fn the_controld_agent_knows_both_names_of_its_fencing_settings() {
    for (properties, parameter, expected) in [
        ("stonith-enabled=true", "", SUCCESS),
        ("stonith-enabled=false", "", NOT_CONFIGURED),
        ("fencing-enabled=false", "", NOT_CONFIGURED),
        ("fencing-enabled=true stonith-enabled=false", "", SUCCESS),
        ("fencing-enabled=false", "OCF_RESKEY_allow_fencing_disabled=true", SUCCESS),
        ("fencing-enabled=false", "OCF_RESKEY_allow_stonith_disabled=true", SUCCESS),
    ] {
        let set = format!("for p in {properties}; do crm_attribute -n ${{p%=*}} -v ${{p#*=}} || exit; done");
        assert_eq!(
            output_of(&format!("{set}; {parameter} bash controld start")),
            expected,
            "{properties} {parameter}"
        );
    }
}
