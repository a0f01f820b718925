//! Compares the placement of directories and files with that of upstream's client and rebalance.

use anyhow::ensure;
use fixtures::container_pool::Implementation;
use fixtures::container_pool::Pool;

use super::super::gluster_servers::{GlusterContext, scenario};
use super::pair;
use super::rebalance::{Site, same};
use crate::scenario::Scenario;

pub(super) const SCENARIOS: &[Scenario<GlusterContext>] = &[
    scenario("layouts-equal", false, |_| compare(&|maker| layouts(maker, [64, 64, 64, 64]))),
    scenario("layouts-weighted", false, |_| compare(&|maker| layouts(maker, [64, 200, 100, 33]))),
    scenario("layouts-and-link-files-repaired", false, |_| compare(&repairs)),
    scenario("layouts-hash-regexes", false, |_| compare(&regexes)),
    scenario("layouts-min-free-disk", false, |_| {
        compare(&|maker| full(maker, "fallocate -l 60M /srv/0/ballast"))
    }),
    scenario("layouts-min-free-inodes", false, |_| {
        compare(&|maker| full(maker, "cd /srv/0; seq $(($(stat -f -c %d .) - 200)) | xargs touch"))
    }),
    scenario("listed-once-while-files-move", false, |_| listed_once()),
];

/// A script that lists every name on every brick, with link files' targets and directories' hash ranges. It
/// omits empty ranges and commit hashes.
const PLACEMENT: &str = r"cd /srv; for f in $(find ?/b ! -path '*/.glusterfs*' | sort); do
    echo $(stat -c '%n %a %u:%g' $f) $(getfattr -d -m 'dht.linkto|^user' $f | sed 1d) \
        $(getfattr -e hex -n trusted.glusterfs.dht $f 2>/dev/null | sed -n '/0\{16\}$/d; s/.*=0x.\{8\}//p')
done";

const FILL: &str = "cd /mnt/v; for d in a b c d a/e a/e/f; do mkdir $d; for n in 1 2 3 4 5 6; do echo $n > $d/file$n; done; done";

fn compare(run: &dyn Fn(Implementation) -> anyhow::Result<String>) -> anyhow::Result<()> {
    same(&run(Implementation::Lockstep)?, &run(Implementation::GlusterFs)?, "bricks")
}

fn brick(number: usize) -> String {
    format!("gluster-00-servers:/srv/{number}/b")
}

/// Starts a test pool of one server with four disks of the given sizes, and a volume on the first three
/// disks.
fn site(maker: Implementation, sizes_mib: [u32; 4]) -> anyhow::Result<Site> {
    let site = Site(Pool::start(&[maker])?);
    for (n, size) in sizes_mib.iter().enumerate() {
        site.0.run(0, &format!("cd /srv; mkdir {n}; truncate -s {size}M disk{n}; mkfs.ext4 -q -m 0 -N 5000 -b 4096 -O ^has_journal disk{n}; mount -o loop disk{n} {n}"))?;
    }
    site.volume(&format!("create v {} {} {} force", brick(0), brick(1), brick(2)))?;
    site.volume("start v")?;
    Ok(site)
}

/// Runs `mkdir`, `fix-layout`, a rebalance and `remove-brick` on a test volume, and returns the bricks' names
/// and hash ranges after each.
fn layouts(maker: Implementation, sizes_mib: [u32; 4]) -> anyhow::Result<String> {
    let site = site(maker, sizes_mib)?;
    site.0.mount("v", maker)?;
    site.0.run_at_client(&format!("{FILL}; cd /; umount /mnt/v"))?;
    // Upstream lays out the root before it knows all disk sizes, and its rebalance leaves link files behind.
    let placement =
        |step: &str| site.0.run(0, &format!("{PLACEMENT} | grep -v 'linkto\\|^./b ' | sed 's|^|{step}: |'"));
    let mut seen = placement("mkdir")?;
    site.volume(&format!("add-brick v {} force", brick(3)))?;
    let removal = format!("remove-brick v {}", brick(1));
    for (task, start) in
        [("rebalance v", "fix-layout start"), ("rebalance v", "start force"), (&*removal, "start")]
    {
        site.volume(&format!("{task} {start}"))?;
        site.finish(task)?;
        seen += &placement(start)?;
    }
    Ok(seen)
}

/// Damages a directory's DHT hash range and mode, link files and data files directly on the bricks, and adds
/// an empty brick. Returns a listing of what each brick holds after lookups have repaired the damage.
fn repairs(maker: Implementation) -> anyhow::Result<String> {
    let site = site(maker, [64; 4])?;
    site.run_on_upstream_mount(&format!("{}; chown 7:8 a/e; chmod 2750 a/e; setfattr -n user.k -v v a/e; for n in 1 2 3 4 5 6; do mv c/file$n c/new$n; mv d/file$n d/new$n; done", FILL.replace("/mnt/v", ".")))?;
    site.volume("set v cluster.lookup-optimize off")?;
    if maker == Implementation::Lockstep {
        // Upstream's first lookup can spread the wrong mode instead of the MDS's.
        site.0.run(
            0,
            "for d in /srv/?/b/c; do getfattr -n trusted.glusterfs.dht.mds $d || chmod 700 $d; done",
        )?;
    }
    site.0.run(0, "cd /srv; setfattr -x trusted.glusterfs.dht 1/b/b
        for f in $(find ?/b/c -perm 1000; find ?/b/d -type f ! -perm 1000); do find ${f%%/*} -samefile $f -delete; done")?;
    site.volume(&format!("add-brick v {} force", brick(3)))?;
    site.0.mount("v", maker)?;
    site.0.run_at_client(
        "cd /mnt/v; for n in 1 2 3 4 5 6; do cat a/e/f/file$n b/file$n c/new$n; test ! -e d/new$n; done",
    )?;
    site.0.run(0, PLACEMENT)
}

fn regexes(maker: Implementation) -> anyhow::Result<String> {
    let site = site(maker, [64; 4])?;
    site.volume("set v cluster.extra-hash-regex '^(.+)_tmp[[:digit:]]*$'")?;
    site.volume("set v cluster.rsync-hash-regex '^part-(.+)$'")?;
    site.0.mount("v", maker)?;
    site.0.run_at_client(
        "cd /mnt/v; for n in $(seq 10); do touch f$n f${n}_tmp7 part-f$n part-f${n}_tmp .f$n.Xy; done",
    )?;
    site.0.run(0, PLACEMENT)
}

/// Fills the first brick's disk, and tests that the brick then gets only link files, and no hash range in new
/// directories.
fn full(maker: Implementation, fill: &str) -> anyhow::Result<String> {
    let site = site(maker, [68; 4])?;
    site.0.run(0, fill)?;
    site.0.mount("v", maker)?;
    site.0.run_at_client(&format!("{FILL}; for n in $(seq 12); do echo $n > $n; done"))?;
    let modes = site.0.run(0, "find /srv/0/b/* -type f -printf '%m %p\\n' | sort")?;
    ensure!(!modes.is_empty() && modes.lines().all(|line| line.starts_with("1000 ")), "{modes}");
    Ok(modes
        + &site.run_on_upstream_mount("cat $(seq 12)")?
        + &site.0.run(0, &format!("{PLACEMENT} | grep /b/[a-d]"))?)
}

/// Tests that a directory listing returns each name exactly once, although a rebalance moves files in both
/// directions after the first entry has been read.
fn listed_once() -> anyhow::Result<()> {
    const FILES: usize = 120;
    let site = Site::new("replica 2", Implementation::Lockstep)?;
    site.0.mount("v", Implementation::Lockstep)?;
    site.0.run_at_client(&format!("mkdir /mnt/v/d; cd /mnt/v/d; for n in $(seq {FILES}); do touch $n; mv $n f$n; done; cd /; umount /mnt/v"))?;
    site.volume(&format!("add-brick v {} force", pair(2)))?;
    site.0.mount("v", Implementation::Lockstep)?;
    let mut entries = std::fs::read_dir(site.0.mounted("v").join("d"))?;
    let first = entries.next();
    site.volume("rebalance v start force")?;
    ensure!(site.finish("rebalance v")?.0 > 0, "nothing has moved");
    let names = first
        .into_iter()
        .chain(entries)
        .map(|entry| Ok(entry?.file_name()))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let distinct = names.iter().collect::<std::collections::BTreeSet<_>>().len();
    ensure!(
        (names.len(), distinct) == (FILES, FILES),
        "{} entries, {distinct} distinct, of {FILES}",
        names.len()
    );
    Ok(())
}
