//! Services that fail over on DRBD on LVM: an NFS server, PostgreSQL on LUKS, and a virtual machine.
//!
//! alpha and bravo run the service as the group `service`, with the distribution's agents. charlie is the witness and the client.

use anyhow::ensure;
use fixtures::cluster::corosync_conf;

use super::bed::{Stage, Start};
use super::guest::Guest;
use super::load::Load;
use super::machine::Name;
use super::patience::until;
use super::site::Site;
use super::{manual, mirror};

/// corosync.conf for alpha and bravo, with these lines in its `quorum` section.
pub fn cluster_configuration(quorum: &str) -> String {
    let nodes = [("alpha", "10.0.0.2"), ("bravo", "10.0.0.3")];
    let file = corosync_conf("site", "  token: 10000\n", &nodes, &format!("{quorum}\n"));
    format!("cat > /etc/corosync/corosync.conf << END\n{file}END")
}

static CLUSTER: Stage = Stage {
    name: "cluster",
    start: Start::Installed(Name::THREE),
    build: |site| {
        let witness = cluster_configuration("device {\nmodel: net\nvotes: 1\nnet {\nhost: 10.0.0.4\n}\n}");
        site.all(&format!("{witness}\nlockstep links enable drbd cluster"))?;
        manual::install_fence_agent(site)?;
        site.both("vgcreate host /dev/vdb; lvcreate -L 2G -n r0 host")?;
        let fencing = r#"disk { fencing resource-and-stonith; } handlers { fence-peer "/usr/bin/lockstep cluster fence-peer"; }"#;
        mirror::create(site, 0, "/dev/host/r0", fencing)?;
        site.guest(Name::Charlie).run("systemctl enable --now lockstep-witness").map(drop)
    },
};

/// Hands the mirror to the cluster, with `primitives`, whose group `members` follows the Primary.
fn manage(site: &Site, primitives: &str, members: &str) -> anyhow::Result<()> {
    let alpha = site.guest(Name::Alpha);
    alpha.run("udevadm settle; drbdadm secondary r0")?;
    site.both("systemctl enable --now corosync")?;
    alpha.wait("crm status | grep 'Online:.*alpha bravo'")?;
    alpha.run(&format!(
        r#"crm configure << END
property stonith-action=off
op_defaults timeout=300s
rsc_defaults resource-stickiness=100
primitive switch stonith:fence_switch params pcmk_host_list="alpha bravo"
primitive disk ocf:lockstep:drbd params drbd_resource=r0 op monitor interval=30s
clone disks disk meta promotable=true notify=true
{primitives}
group service {members}
colocation service-with-data inf: service disks:Promoted
order data-before-service Mandatory: disks:promote service:start
END"#
    ))?;
    site.all("sync -f /")
}

const ADDRESS: &str =
    "primitive last ocf:heartbeat:IPaddr2 params ip=10.0.0.9 cidr_netmask=24 op monitor interval=60s";

/// A stage, and how to tell that its load has lost nothing. The group's last member is called `last`.
pub struct Stack {
    load: Load,
    verify: fn(Load, &Site) -> anyhow::Result<()>,
}

pub const NFS_STACK: Stack = Stack {
    load: Load::of_file("load", "/srv/import/load"),
    verify: |load, site| {
        let client = site.guest(Name::Charlie);
        load.progresses(site)?;
        client.run("echo 3 > /proc/sys/vm/drop_caches")?;
        load.verify(site, client)
    },
};

pub static NFS: Stage = Stage {
    name: "nfs",
    start: Start::Stage(&CLUSTER),
    build: |site| {
        site.guest(Name::Alpha).run("mkfs.xfs -q /dev/drbd0")?;
        site.both(r"mkdir /srv/nfs; printf '[nfsd]\ngrace-time=20\nlease-time=20\n' >> /etc/nfs.conf")?;
        let primitives = format!(
            "primitive fs ocf:heartbeat:Filesystem params device=/dev/drbd0 directory=/srv/nfs fstype=xfs op monitor interval=60s
primitive server ocf:heartbeat:nfsserver params nfs_shared_infodir=/srv/nfs/state op monitor interval=120s
primitive export ocf:heartbeat:exportfs params directory=/srv/nfs clientspec=10.0.0.0/24 options=rw,no_root_squash fsid=1
{ADDRESS}"
        );
        manage(site, &primitives, "fs server export last")?;
        active(site)?;
        let client = site.guest(Name::Charlie);
        client.run("mkdir /srv/import; mount -t nfs4 -o hard,timeo=100 10.0.0.9:/srv/nfs /srv/import")?;
        NFS_STACK.load.enable(client)?;
        NFS_STACK.load.progresses(site)
    },
};

const PSQL: &str =
    "psql -Atq 'host=10.0.0.9 user=postgres connect_timeout=20 tcp_user_timeout=20000 keepalives_idle=10'";

pub const DATABASE_STACK: Stack = Stack {
    load: Load::of_file("load", "/records"),
    verify: |load, site| {
        load.verify_by(site, site.guest(Name::Charlie), |_| {
            format!("{PSQL} -c 'select count(*) from records'")
        })
    },
};

pub static DATABASE: Stage = Stage {
    name: "database",
    start: Start::Stage(&CLUSTER),
    build: |site| {
        let alpha = site.guest(Name::Alpha);
        let client = site.guest(Name::Charlie);
        site.both("mkdir /srv/db; printf secret > /etc/db.key; chmod 600 /etc/db.key")?;
        let programs = alpha.run("echo /usr/lib/postgresql/*/bin")?;
        alpha.run(&format!(
            "cryptsetup luksFormat -q --pbkdf pbkdf2 --pbkdf-force-iterations 1000 /dev/drbd0 /etc/db.key
            cryptsetup open --key-file /etc/db.key /dev/drbd0 db
            mkfs.ext4 -q /dev/mapper/db; mount /dev/mapper/db /srv/db
            install -d -o postgres /srv/db/data; (cd /; runuser -u postgres -- {programs}/initdb --no-sync /srv/db/data)
            echo \"listen_addresses = '*'\" >> /srv/db/data/postgresql.conf
            echo 'host all all 10.0.0.0/24 trust' >> /srv/db/data/pg_hba.conf
            umount /srv/db; cryptsetup close db"
        ))?;
        let primitives = format!(
            "primitive luks ocf:heartbeat:crypt params encrypted_dev=/dev/drbd0 crypt_dev=db key_file=/etc/db.key crypt_type=luks2
primitive fs ocf:heartbeat:Filesystem params device=/dev/mapper/db directory=/srv/db fstype=ext4 op monitor interval=60s
primitive db ocf:heartbeat:pgsql params pgctl={programs}/pg_ctl psql={programs}/psql pgdata=/srv/db/data op monitor interval=120s
{ADDRESS}"
        );
        manage(site, &primitives, "luks fs db last")?;
        active(site)?;
        // A client loses its connection in a failover, and connects again.
        client.run(&format!(
            r#"{PSQL} -c 'create table records (number int primary key)'
            cat > /root/load << 'END'
while sleep 2; do {PSQL} <<< "insert into records select count(*) + 1 from records returning 'synced /records ' || number \\watch 1"; done
END"#
        ))?;
        DATABASE_STACK.load.install(client, Some("/bin/bash /root/load"))?;
        client.run("systemctl start load")?;
        DATABASE_STACK.load.progresses(site)
    },
};

/// The load writes into the virtual machine's logical volume. An operating system under two emulators would be too slow for that.
pub const MACHINE_STACK: Stack = Stack {
    load: Load { unit: "load", path: "/dev/drbd0", first_block: 2048 },
    verify: |load, site| {
        load.verify(site, active(site)?)?;
        site.pair().into_iter().filter(|guest| guest.is_on()).try_for_each(|guest| {
            guest.expect("udevadm settle; dmsetup info -c --noheadings -o name", "host-r0")
        })
    },
};

pub static MACHINE: Stage = Stage {
    name: "machine",
    start: Start::Stage(&CLUSTER),
    build: |site| {
        // udev must not see the group on the scratch device, or its late activation would find the copy.
        site.guest(Name::Alpha).run(
            "udevadm control --stop-exec-queue; truncate -s 64M /root/disk; disk=$(losetup --find --show /root/disk)
            vgcreate guest $disk; lvcreate --activate n --zero n -L 32M -n root guest
            losetup --detach $disk; udevadm control --start-exec-queue; udevadm settle
            dd if=/root/disk of=/dev/drbd0 bs=1M count=2 conv=fsync",
        )?;
        site.both(
            "cat > /etc/guest.xml << END
<domain type='qemu'>
  <name>guest</name>
  <memory unit='MiB'>16</memory><os><type machine='microvm'>hvm</type></os>
  <devices>
    <disk type='block'><driver name='qemu' type='raw' cache='none'/><source dev='/dev/drbd0'/><target dev='vda' bus='virtio'/>
      <address type='virtio-mmio'/></disk>
    <controller type='usb' model='none'/><memballoon model='none'/>
  </devices>
</domain>
END
            systemctl enable --now libvirtd virtlogd.socket; virsh capabilities",
        )?;
        site.pair().into_iter().try_for_each(|guest| MACHINE_STACK.load.install(guest, None))?;
        let primitives = "primitive guest ocf:heartbeat:VirtualDomain params config=/etc/guest.xml hypervisor=qemu:///system force_stop=true
primitive last systemd:load";
        manage(site, primitives, "guest last")?;
        MACHINE_STACK.load.progresses(site)
    },
};

/// Waits until the service runs, and returns where.
fn active(site: &Site) -> anyhow::Result<&Guest> {
    let [alpha, bravo] = site.pair();
    let asked = if alpha.is_on() { alpha } else { bravo };
    until("the service to run", || {
        let name = asked.run(r"crm_resource --locate --resource last | grep -oP 'is running on: \K\w+'")?;
        let node = site.guest(Name::parse(&name)?);
        ensure!(node.is_on(), "the cluster has not noticed that {name} is off");
        Ok(node)
    })
}

impl Stack {
    /// Cuts the power of the node that runs the service, and later makes that node run it again.
    pub fn power_cut(&self, site: &Site) -> anyhow::Result<()> {
        self.load.progresses(site)?;
        let victim = active(site)?;
        victim.cut_power()?;
        (self.verify)(self.load, site)?;
        site.expect_fenced(&[victim.name()])?;
        victim.power_on()?;
        site.wait_until_healthy()?;
        let name = victim.name().text();
        victim.run(&format!("crm resource move service {name}"))?;
        victim.wait(&format!("crm_resource --locate --resource last | grep 'on: {name}'"))?;
        (self.verify)(self.load, site)
    }

    /// Reboots the node that runs the service, twice, with no other command.
    pub fn rolling_reboot(&self, site: &Site) -> anyhow::Result<()> {
        for _ in site.pair() {
            let node = active(site)?;
            node.reboot()?;
            node.expect_orderly_shutdown()?;
            site.wait_until_healthy()?;
            ensure!(active(site)?.name() != node.name(), "the service has not moved");
            (self.verify)(self.load, site)?;
        }
        site.expect_fenced(&[])
    }
}
