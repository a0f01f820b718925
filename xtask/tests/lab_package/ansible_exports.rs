//! The Ansible role sets up NFS-Ganesha and Samba. `cargo xtask interop exports` judges those servers with clients.

use std::process::Command;

use tempfile::TempDir;

use crate::ansible::{changes_nothing, playbook};
use crate::site::Site;

/// Fetches the packages `$@`, and what they need that this machine lacks, into the current directory.
const DOWNLOAD: &str = r#"set -eo pipefail
    apt-get install --simulate --reinstall --no-install-recommends "$@" | awk '$1 == "Inst" { print $2 }' |
        xargs apt-get -q -o APT::Sandbox::User=root download"#;

/// Servers have no route to a mirror, so this fills their package caches. The role installs from there.
fn site_with(test: &str, names: &[&'static str], packages: &[&str]) -> Site {
    let site = Site::bare(test, names, &["xvdb"]);
    let directory = TempDir::new().unwrap();
    let mut download = Command::new("bash");
    assert!(
        download
            .args(["-c", DOWNLOAD, "download"])
            .args(packages)
            .current_dir(&directory)
            .status()
            .unwrap()
            .success()
    );
    for file in std::fs::read_dir(&directory).unwrap().map(Result::unwrap) {
        site.upload(&file.path(), &format!("/var/cache/apt/archives/{}", file.file_name().display()));
    }
    site.isolate();
    site.all(
        r#"rm -rf /etc/corosync /etc/drbd.* /var/lib/pacemaker /etc/apt/apt.conf.d/docker-clean
        echo 'APT::Install-Recommends "false";' > /etc/apt/apt.conf.d/lab"#,
    );
    site
}

#[test]
fn nfs_moves_after_a_power_cut() {
    if !fixtures::can_run("nfs_moves_after_a_power_cut") {
        return;
    }
    let names = ["alpha", "bravo"];
    let site = site_with("ansible-nfs", &names, &["nfs-ganesha", "nfs-ganesha-vfs", "libnfs-utils"]);
    let _cloud = site.lab().cloud();
    let playbook = playbook(&site, "nfs");
    playbook.refuses(
        &[r#"--extra-vars={"lockstep_nfs_clients": [], "lockstep_smb_addresses": ["10.0.0.10"]}"#],
        &["lockstep_nfs_clients must list", "addresses with a prefix length", "set only one of"],
    );
    playbook.run();
    changes_nothing(&site, &playbook, &names);

    let is_on_alpha = site.server("alpha").run("ip address").contains("10.0.0.9/");
    let (active, passive) = if is_on_alpha { ("alpha", "bravo") } else { ("bravo", "alpha") };
    let survivor = site.server(passive);
    survivor.run("apt-get install -y libnfs-utils; echo exported > /clustered/export/file");
    let read = "timeout 10 nfs-cat 'nfs://10.0.0.9//file?version=4' | grep exported";
    survivor.wait(read);
    // The fence device switches the server on again. With a link it could be back in time to be chosen.
    site.lab().fault(&["link-down", active]);
    site.lab().fault(&["power-cut", active]);
    survivor.wait("crm status; journalctl --lines=40; ip address | grep 10.0.0.9/");
    survivor.wait(read);
    site.lab().fault(&["link-up", active]);
    site.server(active).wait("grep exported /clustered/export/file");
    site.server(active).run("! systemctl is-active nfs-ganesha");
}

#[test]
fn smb_serves_a_volume_from_two_hosts() {
    if !fixtures::can_run("smb_serves_a_volume_from_two_hosts") {
        return;
    }
    let names = ["alpha", "bravo", "charlie"];
    let site =
        site_with("ansible-smb", &names, &["samba", "samba-vfs-modules", "ctdb", "ethtool", "smbclient"]);
    let playbook = playbook(&site, "smb");
    playbook.set("all", "lockstep_smb_realtime", "false");
    playbook.run();
    changes_nothing(&site, &playbook, &names);
    playbook.refuses(
        &[r#"--extra-vars={"lockstep_smb_addresses": ["10.0.0.11/24"]}"#],
        &["would change under ctdb"],
    );

    site.all("useradd --uid 1500 writer");
    site.server("alpha").run(r"chown writer /data/share; printf 'secret\nsecret\n' | smbpasswd -a -s writer");
    let client = site.server("charlie");
    let smb =
        |address, command| format!("smbclient //{address}/share --user=writer%secret --command='{command}'");
    client.run("apt-get install -y smbclient; echo shared > /root/file");
    client.wait(&smb("10.0.0.9", "put /root/file file"));
    client.wait(&(smb("10.0.0.10", "get file -") + " | grep shared"));
    site.lab().nova(&["reboot", "bravo"]);
    client.wait(&(smb("10.0.0.3", "get file -") + " | grep shared"));
}
