//! Runs programs that use GlusterFS's client library, libgfapi, on Lockstep's servers. Each script also runs on
//! GlusterFS's servers, which shows that its expectations are right.

use fixtures::container_pool::Implementation;

use super::gluster_servers::cases::Volumes;
use super::gluster_servers::{GlusterContext, run_all};
use super::gluster_tls::NEEDS;
use super::gluster_tls::site::{Host, Site, Trust};
use crate::scenario::{Need, Scenario, Selection};
use Implementation::{GlusterFs, Lockstep};

const FIO: &str = include_str!("gluster_gfapi/fio.sh");
const QEMU: &str = include_str!("gluster_gfapi/qemu.sh");
const SAMBA: &str = include_str!("gluster_gfapi/samba.sh");

const FOR_FIO: &[Need] = &[Need::All(NEEDS), Need::Program("fio")];
const FOR_QEMU: &[Need] =
    &[Need::All(NEEDS), Need::Program("qemu-img"), Need::Path("/usr/share/doc/qemu-block-extra")];
const FOR_SAMBA: &[Need] = &[
    Need::All(NEEDS),
    Need::Program("smbd"),
    Need::Program("smbclient"),
    Need::Path("/usr/share/doc/samba-vfs-modules"),
];

const SHARDED: &str = "gluster volume set v group virt; gluster volume set v features.shard-block-size 4MB";
const FOR_WINDOWS: &str = "gluster volume set v group samba";
const TLS: &str = "gluster volume set v server.ssl on; gluster volume set v client.ssl on";

const fn scenario(
    name: &'static str,
    quick: bool,
    needs: &'static [Need],
    run: fn(&mut GlusterContext) -> anyhow::Result<()>,
) -> Scenario<GlusterContext> {
    Scenario { name, quick, needs, run }
}

const SCENARIOS: &[Scenario<GlusterContext>] = &[
    scenario("fio-on-our-servers", true, FOR_FIO, |_| run_script(Lockstep, "", FIO)),
    scenario("fio-with-tls-on-our-servers", false, FOR_FIO, |_| run_script(Lockstep, TLS, FIO)),
    scenario("fio-on-the-originals", false, FOR_FIO, |_| run_script(GlusterFs, "", FIO)),
    scenario("qemu-on-our-servers", true, FOR_QEMU, |_| run_script(Lockstep, "", QEMU)),
    scenario("qemu-on-the-originals", false, FOR_QEMU, |_| run_script(GlusterFs, "", QEMU)),
    scenario("qemu-with-shards-on-our-servers", false, FOR_QEMU, |_| run_script(Lockstep, SHARDED, QEMU)),
    scenario("qemu-with-shards-on-the-originals", false, FOR_QEMU, |_| run_script(GlusterFs, SHARDED, QEMU)),
    scenario("samba-on-our-servers", true, FOR_SAMBA, |_| run_script(Lockstep, "", SAMBA)),
    scenario("samba-on-the-originals", false, FOR_SAMBA, |_| run_script(GlusterFs, "", SAMBA)),
    scenario("samba-tuned-on-our-servers", false, FOR_SAMBA, |_| run_script(Lockstep, FOR_WINDOWS, SAMBA)),
    scenario("samba-tuned-on-the-originals", false, FOR_SAMBA, |_| run_script(GlusterFs, FOR_WINDOWS, SAMBA)),
];

/// Runs the selected scenarios and returns whether none failed.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    run_all(SCENARIOS.iter().collect(), selection, Volumes::of_servers)
}

/// Runs `script` on the client of a volume `v` with two replicas and these `settings`. The script finds the volume
/// mounted by Lockstep's client on /mnt/lockstep. Afterwards both bricks must have the same files.
fn run_script(servers: Implementation, settings: &str, script: &str) -> anyhow::Result<()> {
    let site = Site::start(&[servers; 2], Trust::SelfSigned)?;
    site.serve_replicas_with(settings)?;
    site.mount(Lockstep)?;
    site.run(Host::Client, &format!("mkdir /run/work; cd /run/work; set -x\n{script}"))?;
    site.wait_until_healed()?;
    let listing =
        "cd /srv/brick; find . -path ./.glusterfs -prune -o -type f -print0 | sort -z | xargs -0 md5sum";
    let [first, second] = [0, 1].map(|number| site.run(Host::Server(number), listing));
    let first = first?;
    let second = second?;
    anyhow::ensure!(first == second && first.contains("./"), "the bricks differ:\n{first}\n{second}");
    Ok(())
}
