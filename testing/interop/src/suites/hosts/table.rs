//! The scenarios: each one's name, what it starts from, and what it does.

use super::bed::Start::{Enforcing, Installed, Small, Stage};
use super::bed::{Action, Start};
use super::disks::{FAIL, HANG};
use super::failover::{DATABASE, DATABASE_STACK, MACHINE, MACHINE_STACK, NFS, NFS_STACK};
use super::machine::Name;
use super::manual::{FAILOVER, GFS2, PAIR, VOLUME};
use super::memory::SMALL_MIB;
use super::products::{ON_DRBD, ON_GFS2, ON_GLUSTER, PRODUCTS};
use super::san::SAN;
use super::volume::ANSIBLE;
use super::workers::{CRASH, OOM_KILL};
use super::{
    arm64, boot, devices, disks, manual, memory, migration, originals, policies, removal, san, volume,
    workers,
};

#[rustfmt::skip]
pub static SCENARIOS: &[(&str, Start, Action)] = &[
    ("manual-failover", Stage(&FAILOVER), manual::failover),
    ("manual-gfs2", Stage(&GFS2), manual::gfs2),
    ("manual-volume", Stage(&VOLUME), manual::volume),

    ("nfs-power-cut", Stage(&NFS), |site| NFS_STACK.power_cut(site)),
    ("nfs-rolling-reboot", Stage(&NFS), |site| NFS_STACK.rolling_reboot(site)),
    ("postgresql-power-cut", Stage(&DATABASE), |site| DATABASE_STACK.power_cut(site)),
    ("postgresql-rolling-reboot", Stage(&DATABASE), |site| DATABASE_STACK.rolling_reboot(site)),
    ("libvirt-power-cut", Stage(&MACHINE), |site| MACHINE_STACK.power_cut(site)),
    ("libvirt-rolling-reboot", Stage(&MACHINE), |site| MACHINE_STACK.rolling_reboot(site)),
    ("libvirt-migration", Stage(&GFS2), migration::there_and_back),
    ("iscsi-power-cut", Stage(&SAN), san::power_cut),
    ("iscsi-rolling-reboot", Stage(&SAN), san::rolling_reboot),
    ("iscsi-lost-path", Stage(&SAN), san::lost_path),
    ("ansible-power-cut", Stage(&ANSIBLE), volume::power_cut),
    ("ansible-rolling-reboot", Stage(&ANSIBLE), volume::rolling_reboot),
    ("ansible-all-at-once", Stage(&ANSIBLE), volume::all_at_once),

    ("boot-mirror-alone", Installed(PAIR), boot::mirror_without_its_peer),
    ("boot-gfs2-alone", Stage(&GFS2), boot::gfs2_without_its_peer),
    ("boot-volume-alone", Stage(&VOLUME), boot::volume_without_its_peers),
    ("boot-client-alone", Installed(&[Name::Alpha]), boot::client_without_its_server),
    ("boot-late-brick", Installed(&[Name::Alpha]), boot::late_brick),
    ("boot-slow-brick", Installed(&[Name::Alpha]), boot::slow_brick),
    ("boot-all-at-once", Stage(&PRODUCTS), boot::all_at_once),
    ("reboot-all-at-once", Stage(&PRODUCTS), boot::reboot_all_at_once),

    ("originals-unattended-upgrade", Stage(&PRODUCTS), originals::unattended_upgrade),
    ("originals-needrestart", Stage(&PRODUCTS), originals::needrestart),
    ("originals-purge", Stage(&PRODUCTS), originals::purge),
    ("originals-absolute-paths", Stage(&PRODUCTS), originals::absolute_paths),
    ("originals-refused-purge", Installed(&[Name::Alpha]), originals::refusals),
    ("backup-restored", Stage(&PRODUCTS), originals::backup),
    ("package-removal", Installed(&[Name::Alpha]), removal::leaves_the_host_intact),
    ("device-tools", Installed(PAIR), devices::tools),
    ("device-without-configuration", Installed(PAIR), devices::without_configuration),

    ("workers-upgrade", Stage(&PRODUCTS), workers::upgrade),
    ("workers-crash", Stage(&PRODUCTS), |site| workers::end(site, CRASH)),
    ("workers-oom-kill", Stage(&PRODUCTS), |site| workers::end(site, OOM_KILL)),
    ("memory-exhausted", Stage(&PRODUCTS), memory::exhaust),
    ("memory-small-drbd", Small(&PRODUCTS, SMALL_MIB), |site| memory::write_through(site, ON_DRBD)),
    ("memory-small-gfs2", Small(&PRODUCTS, SMALL_MIB), |site| memory::write_through(site, ON_GFS2)),
    ("memory-small-gluster", Small(&PRODUCTS, SMALL_MIB), |site| memory::write_through(site, ON_GLUSTER)),

    ("disk-4k-drbd", Installed(PAIR), disks::mirror_on_large_sectors),
    ("disk-4k-gfs2", Installed(&[Name::Alpha]), disks::gfs2_on_large_sectors),
    ("disk-fails-drbd", Installed(PAIR), |site| disks::mirror(site, FAIL)),
    ("disk-hangs-drbd", Installed(PAIR), |site| disks::mirror(site, HANG)),
    ("disk-fails-brick", Installed(Name::THREE), |site| disks::brick(site, FAIL)),
    ("disk-hangs-brick", Installed(Name::THREE), |site| disks::brick(site, HANG)),

    ("apparmor-profiles", Stage(&PRODUCTS), policies::apparmor),
    ("selinux-domains", Enforcing(&Stage(&PRODUCTS)), policies::selinux),
    ("selinux-reboot", Enforcing(&Stage(&PRODUCTS)), boot::reboot_all_at_once),
    ("selinux-removal", Enforcing(&Installed(&[Name::Alpha])), removal::leaves_the_host_intact),
    ("selinux-gfs2-labels", Enforcing(&Installed(&[Name::Alpha])), policies::gfs2_labels),

    ("arm64-gluster", Installed(arm64::TRIO), arm64::gluster),
    ("arm64-gfs2-on-drbd", Installed(&[Name::Bravo, Name::Delta]), arm64::gfs2_on_drbd),
];
