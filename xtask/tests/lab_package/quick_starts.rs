//! Runs the shell blocks of the manual's quick starts as printed, and checks what each page promises.
//!
//! A block's first line says where it runs: `# On alpha and bravo`, `# On your workstation`, or
//! `# On bravo, after alpha has lost power`.

use std::process::Command;

use fixtures::{can_run, program};

use crate::site::{INSTALL, REPOSITORY, Site};

const PAIR: &[&str] = &["alpha", "bravo"];
const THREE: &[&str] = &["alpha", "bravo", "charlie"];

/// The account that docs/quick-gfs2.md asks for, at the lab's own API.
const CLOUD_ACCOUNT: &str = "mkdir -p /etc/openstack; cat > /etc/openstack/clouds.yaml << END
clouds:
  site:
    auth:
      auth_url: http://127.0.0.1:5000/v3
      username: lab
      password: lab
      project_name: lab
END";

/// Boots servers that have the package and a blank disk, and none of the host's own configuration.
fn servers(test: &str, names: &[&'static str]) -> Site {
    let site = Site::boot(test, names, &["xvdb"]);
    site.all(&format!(
        "rm -rf /etc/corosync /etc/drbd.* /var/lib/{{pacemaker,glusterd}}; {INSTALL}; sync -f /"
    ));
    site
}

/// Runs every block of `page`, and returns the output of the last.
fn follow(site: &Site, page: &str) -> String {
    let text = std::fs::read_to_string(format!("{REPOSITORY}/docs/{page}")).unwrap();
    let mut output = String::new();
    for block in text.split("\n```sh\n").skip(1) {
        let (script, _) = block.split_once("\n```").unwrap();
        let heading = script.lines().next().and_then(|line| line.strip_prefix("# On "));
        let heading =
            heading.unwrap_or_else(|| panic!("{page}: a block does not say where it runs:\n{script}"));
        let (places, event) = heading.split_once(", after ").unzip();
        if let Some(event) = event {
            site.lab().fault(&["power-cut", event.strip_suffix(" has lost power").expect("a known event")]);
        }
        output = match places.unwrap_or(heading) {
            "your workstation" => run_on_workstation(site, script),
            places => run_on_servers(site, places, script),
        };
        println!("{script}\n{output}");
    }
    output
}

/// Runs a block on one server after the other, as a reader would.
fn run_on_servers(site: &Site, places: &str, script: &str) -> String {
    let names = places.split([',', ' ']).filter(|word| !matches!(*word, "" | "and"));
    names.map(|name| site.server(name).run(script)).collect()
}

/// Lab servers have no sshd, so `ssh root@NAME` stands for `nova ssh NAME`.
fn run_on_workstation(site: &Site, script: &str) -> String {
    let ssh = r#"ssh() { "$0" nova ssh "${1#root@}" "${*:2}"; }"#;
    let mut bash = Command::new("bash");
    bash.args(["-eo", "pipefail", "-c", &format!("{ssh}\n{script}")]).arg(program());
    let output = bash.env("LOCKSTEP_LAB", site.lab().name()).output().unwrap();
    assert!(output.status.success(), "{script}\n{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Turns `alpha` on again, and waits until `lockstep status` is content on all of `names`.
fn recover(site: &Site, names: &[&str]) {
    site.lab().fault(&["heal", "--all"]);
    names.iter().for_each(|name| site.server(name).wait("lockstep status"));
}

#[test]
fn the_failover_pair_keeps_its_file_and_address() {
    if !can_run("the_failover_pair_keeps_its_file_and_address") {
        return;
    }
    let site = servers("quick-failover", THREE);
    let output = follow(&site, "quick-failover.md");
    assert!(output.ends_with("\nhello\n"), "{output}");
    site.server("charlie").wait("ping -c 1 -W 1 10.0.0.9");
    site.server("bravo").run("echo again >> /srv/site/greeting; sync /srv/site/greeting");

    recover(&site, THREE);
    let alpha = site.server("alpha");
    alpha.run("crm resource move site alpha");
    alpha.wait("crm status; mountpoint /srv/site");
    assert_eq!(alpha.run("cat /srv/site/greeting"), "hello\nagain\n");
}

#[test]
fn the_shared_gfs2_outlives_a_node() {
    if !can_run("the_shared_gfs2_outlives_a_node") {
        return;
    }
    let site = servers("quick-gfs2", PAIR);
    let _cloud = site.lab().cloud();
    site.all(CLOUD_ACCOUNT);
    let output = follow(&site, "quick-gfs2.md");
    assert!(output.contains("alpha") && output.contains("successful"), "{output}");

    recover(&site, PAIR);
    for name in PAIR {
        assert_eq!(site.server(name).run("cat /srv/shared/greeting"), "hello\nagain\n");
    }
}

#[test]
fn the_three_replicas_outlive_a_server_and_heal() {
    if !can_run("the_three_replicas_outlive_a_server_and_heal") {
        return;
    }
    let site = servers("quick-gluster", THREE);
    let output = follow(&site, "quick-gluster.md");
    assert!(output.starts_with("hello\nagain\n") && output.contains("/greeting"), "{output}");

    recover(&site, THREE);
    for name in THREE {
        site.server(name).wait("printf 'hello\\nagain\\n' | cmp - /bricks/data/greeting");
        assert_eq!(site.server(name).run("cat /srv/data/greeting"), "hello\nagain\n");
    }
}
