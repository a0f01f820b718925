//! A three-replica volume that the Ansible role builds over SSH. Each server mounts it from fstab, and writes.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use fixtures::subprocess;

use super::bed::{Stage, Start};
use super::guest::{Guest, SSH_OPTIONS};
use super::image;
use super::load::Load;
use super::machine::Name;
use super::site::Site;

const PLAYBOOK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../ansible/site.yml");
const PLAYBOOK_TIME_MAX: Duration = Duration::from_secs(3600);

const INVENTORY: &str = "
lockstep_bricks:
  hosts:
    alpha: {ansible_host: 10.0.0.2, lockstep_address: 10.0.0.2}
    bravo: {ansible_host: 10.0.0.3, lockstep_address: 10.0.0.3}
    charlie: {ansible_host: 10.0.0.4, lockstep_address: 10.0.0.4}
  vars: {lockstep_brick_disk: /dev/vdb, lockstep_brick_file_system: xfs, lockstep_volume_replicas: 3, lockstep_volume: data}
lockstep_clients:
  hosts: {alpha: , bravo: , charlie: }
";

const LOADS: [Load; 3] = [
    Load::of_file("load", "/data/alpha"),
    Load::of_file("load", "/data/bravo"),
    Load::of_file("load", "/data/charlie"),
];

pub static ANSIBLE: Stage = Stage { name: "ansible", start: Start::Booted(Name::THREE), build };

fn build(site: &Site) -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    fs::write(home.path().join("hosts.yml"), INVENTORY)?;
    let mut playbook = Command::new("ansible-playbook");
    playbook
        .args([PLAYBOOK, "--user=admin", "--inventory=hosts.yml", "--timeout=120", "--private-key"])
        .arg(image::private_key()?);
    playbook.arg(format!("--extra-vars=lockstep_package={}", site.package().display()));
    playbook.current_dir(home.path()).env("ANSIBLE_HOME", home.path()).envs([
        ("LC_ALL", "C.UTF-8"),
        ("ANSIBLE_SSH_COMMON_ARGS", SSH_OPTIONS),
        ("ANSIBLE_PIPELINING", "true"),
        ("ANSIBLE_PYTHON_INTERPRETER", "/usr/bin/python3"),
        ("ANSIBLE_DISPLAY_SKIPPED_HOSTS", "false"),
    ]);
    let finished = subprocess::finish(&mut playbook, PLAYBOOK_TIME_MAX)?;
    ensure!(finished.status == Some(0), "the playbook has failed:\n{}{}", finished.stdout, finished.stderr);
    site.guests().iter().zip(LOADS).try_for_each(|(guest, load)| load.enable(guest))?;
    verify(site)
}

/// Each server checks the records of the next.
fn verify(site: &Site) -> anyhow::Result<()> {
    site.wait_until_healthy()?;
    site.guests().iter().cycle().skip(1).zip(LOADS).try_for_each(|(reader, load)| {
        reader.wait("mountpoint /data")?;
        load.verify(site, reader)
    })
}

pub fn power_cut(site: &Site) -> anyhow::Result<()> {
    let [alpha, bravo] = site.pair();
    LOADS[0].progresses(site)?;
    alpha.cut_power()?;
    LOADS[1..].iter().try_for_each(|load| load.verify(site, bravo))?;
    alpha.power_on()?;
    verify(site)
}

pub fn rolling_reboot(site: &Site) -> anyhow::Result<()> {
    for server in site.guests() {
        server.reboot()?;
        server.expect_orderly_shutdown()?;
        site.wait_until_healthy()?;
    }
    verify(site)
}

pub fn all_at_once(site: &Site) -> anyhow::Result<()> {
    LOADS[0].progresses(site)?;
    site.each(Guest::cut_power)?;
    site.each(Guest::power_on)?;
    verify(site)
}
