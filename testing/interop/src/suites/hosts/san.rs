//! GFS2 on a LUN that charlie exports by iSCSI. alpha and bravo reach it by two paths, and fence with `fence_scsi`.

use super::bed::{Stage, Start};
use super::failover::cluster_configuration;
use super::load::Load;
use super::machine::Name;
use super::site::Site;

const LUN: &str = "/dev/mapper/mpatha";
const LOADS: [Load; 2] =
    [Load::of_file("load", "/srv/shared/alpha"), Load::of_file("load", "/srv/shared/bravo")];

pub static SAN: Stage = Stage { name: "san", start: Start::Installed(Name::THREE), build };

fn build(site: &Site) -> anyhow::Result<()> {
    site.guest(Name::Charlie).run(
        "targetcli << END
/backstores/block create lun /dev/vdb
/iscsi create iqn.2000-01.test.site:charlie
/iscsi/iqn.2000-01.test.site:charlie/tpg1/luns create /backstores/block/lun
/iscsi/iqn.2000-01.test.site:charlie/tpg1/acls create iqn.2000-01.test.site:alpha
/iscsi/iqn.2000-01.test.site:charlie/tpg1/acls create iqn.2000-01.test.site:bravo
END
        ss -Hltn sport 3260 | grep LISTEN",
    )?;
    site.both(&format!(
        r#"{}
        lockstep links enable gfs2 cluster
        mkdir /srv/shared
        echo InitiatorName=iqn.2000-01.test.site:$HOSTNAME > /etc/iscsi/initiatorname.iscsi
        sed -i -e 's/^node.startup = manual/node.startup = automatic/' -e '/noop_out_timeout/s/5/20/' /etc/iscsi/iscsid.conf
        printf 'defaults {{\nuser_friendly_names yes\nfind_multipaths yes\nno_path_retry 30\n}}\n' > /etc/multipath.conf
        for portal in 10.0.0.4 10.0.1.4; do iscsiadm -m discovery -t sendtargets -p $portal; done
        systemctl enable --now multipathd iscsid open-iscsi
        until [ -e {LUN} ]; do sleep 1; done
        systemctl enable --now corosync"#,
        cluster_configuration("two_node: 1")
    ))?;
    let alpha = site.guest(Name::Alpha);
    alpha.run(&format!("mkfs.gfs2 -O -K -p lock_dlm -t site:data -j 2 -J 16 {LUN}"))?;
    site.pair().into_iter().zip(LOADS).try_for_each(|(guest, load)| load.install(guest, None))?;
    alpha.wait("crm status | grep 'Online:.*alpha bravo'")?;
    alpha.run(&format!(
        r#"crm configure << END
property no-quorum-policy=freeze
op_defaults timeout=300s
primitive scsi stonith:fence_scsi params devices={LUN} pcmk_host_list="alpha bravo" meta provides=unfencing
primitive dlm ocf:pacemaker:controld op monitor interval=60s
primitive fs ocf:heartbeat:Filesystem params device={LUN} directory=/srv/shared fstype=gfs2 op monitor interval=60s on-fail=fence
primitive load systemd:load
group service dlm fs load
clone services service meta interleave=true
END"#
    ))?;
    site.all("sync -f /")?;
    verify(site)
}

/// Each node checks the other's records.
fn verify(site: &Site) -> anyhow::Result<()> {
    site.pair().into_iter().rev().zip(LOADS).try_for_each(|(reader, load)| {
        reader.wait("mountpoint /srv/shared")?;
        load.verify(site, reader)
    })
}

/// Checks how many nodes the LUN admits.
fn expect_keys(site: &Site, count: &str) -> anyhow::Result<()> {
    site.guest(Name::Bravo)
        .expect(&format!("sg_persist --no-inquiry --read-keys {LUN} | grep '^ *0x' | sort -u | wc -l"), count)
}

pub fn power_cut(site: &Site) -> anyhow::Result<()> {
    let [alpha, bravo] = site.pair();
    verify(site)?;
    expect_keys(site, "2")?;
    alpha.cut_power()?;
    bravo.wait("stonith_admin --history alpha | grep successful")?;
    LOADS[1].verify(site, bravo)?;
    expect_keys(site, "1")?;
    alpha.power_on()?;
    verify(site)?;
    expect_keys(site, "2")
}

pub fn rolling_reboot(site: &Site) -> anyhow::Result<()> {
    for node in site.pair() {
        node.reboot()?;
        node.expect_orderly_shutdown()?;
        verify(site)?;
        node.expect("stonith_admin --history '*' | awk '/reboot|off/'", "")?;
    }
    site.wait_until_healthy()
}

pub fn lost_path(site: &Site) -> anyhow::Result<()> {
    let alpha = site.guest(Name::Alpha);
    let target = site.guest(Name::Charlie);
    for portal in ["10.0.0.4", "10.0.1.4"] {
        target.run(&format!(
            "nft 'add table ip cut; add chain ip cut input {{ type filter hook input priority 0; }}
            add rule ip cut input ip daddr {portal} tcp dport 3260 drop'"
        ))?;
        alpha.wait("multipathd show paths format %t | grep failed")?;
        verify(site)?;
        target.run("nft delete table ip cut")?;
        site.pair().into_iter().try_for_each(|node| {
            node.wait("[ $(multipathd show paths format %t | grep -c active) = 2 ]").map(drop)
        })?;
    }
    expect_keys(site, "2")
}
