//! Samba with CTDB serves one share from two nodes.

use anyhow::{Context, ensure};

use super::site::{CLIENT, Site, Storage};

pub const NODES: &[&str] = &["alpha", "bravo"];

/// Starts the example's share on servers of a lab image.
pub fn start(site: &Site, storage: Storage, image: &str) -> anyhow::Result<()> {
    site.boot_servers(image, &[storage.servers(), &[CLIENT]].concat())?;
    site.run_on(&[NODES, &[CLIENT]].concat(), "install_samba")?;
    site.mount_storage()?;
    site.run("alpha", "create_share")?;
    site.run_on(NODES, "start_ctdb")?;
    site.run("alpha", "add_smb_user").map(drop)
}

pub fn share_from_two_nodes(storage: Storage) -> anyhow::Result<String> {
    let site = Site::new("smb", storage)?;
    let _cloud = site.lab().cloud();
    start(&site, storage, "This system")?;
    let mut report = Vec::new();
    // A volume does not promise coherent mappings.
    let mappings = (storage == Storage::Gfs2).then_some(("mappings", "-rw -m"));
    for (what, options) in [("reads and writes", "-rw")].into_iter().chain(mappings) {
        let rates = site.run_on(NODES, &format!("play_ping_pong {options}"))?;
        report.push(format!("ping_pong with {what}: data increment 2, {} locks/s", rates.join(" and ")));
    }
    site.run(CLIENT, "use_both_nodes")?;
    let leader = site.run("alpha", "ctdb_leader")?;
    let survivor = NODES.iter().find(|node| **node != leader).context("there are two nodes")?;
    ensure!(NODES.contains(&leader.as_str()), "the leader is `{leader}`");
    site.cut_power(&leader)?;
    let outage_s = site.run(CLIENT, "await_both_addresses")?;
    site.run(survivor, "expect_both_addresses")?;
    report.push(format!("both addresses serve {outage_s} s after the leader's power cut"));
    Ok(report.join("\n"))
}
