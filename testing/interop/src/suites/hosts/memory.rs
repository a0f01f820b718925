//! Too little memory: writing under pressure, and the OOM killer.

use anyhow::ensure;

use super::load::Load;
use super::machine::Name;
use super::products::{self, IDENTITY};
use super::site::Site;

pub const SMALL_MIB: u32 = 512;

/// Writes ten times the memory beside `load`, as five passes over one file, and reads the last one back.
///
/// The other products' loads pause meanwhile, because they would take half of the emulated processor.
pub fn write_through(site: &Site, load: Load) -> anyhow::Result<()> {
    site.all("fallocate -l 512M /swap; chmod 600 /swap; mkswap /swap; swapon /swap")?;
    products::verify(site)?;
    let alpha = site.guest(Name::Alpha);
    let path = format!("{}.large", load.path);
    let others = products::LOADS.map(|other| if other.unit == load.unit { "" } else { other.unit }).join(" ");
    alpha.run(&format!("systemctl stop {others}"))?;
    // Each command writes a part, so that it ends within its time limit.
    for pass in 0..5 {
        for part in 0..2 {
            alpha.run(&format!(
                r#"python3 -S -c 'import os
file = os.open("{path}", os.O_WRONLY | os.O_CREAT)
for mib in range({part} * {SMALL_MIB}, ({part} + 1) * {SMALL_MIB}):
    assert os.pwrite(file, b"%3d%5d" % ({pass}, mib) * 131072, mib << 20) == 1 << 20'"#
            ))?;
        }
    }
    alpha.run(&format!(
        r#"sync {path}; echo 3 > /proc/sys/vm/drop_caches; python3 -S -c 'file = open("{path}", "rb")
for mib in range(2 * {SMALL_MIB}):
    assert file.read(1 << 20) == b"%3d%5d" % (4, mib) * 131072, mib'"#
    ))?;
    site.each(|guest| guest.expect("grep -w oom_kill /proc/vmstat", "oom_kill 0"))?;
    alpha.run(&format!("systemctl start {others}"))?;
    products::verify(site)
}

/// Small programs use up the memory, so that the killer would prefer a daemon if it went by size.
pub fn exhaust(site: &Site) -> anyhow::Result<()> {
    let alpha = site.guest(Name::Alpha);
    let before = alpha.run(IDENTITY)?;
    // Agents are not protected from thrashing, and a node is fenced if one of them fails to stop in time.
    alpha.run("crm configure op_defaults timeout=300s")?;
    alpha.run(
        r#"systemd-run -q --wait -p OOMPolicy=kill python3 -S -c 'import os, time
while os.fork(): time.sleep(0.1)
memory = b"x" * (8 << 20); time.sleep(999)' || true"#,
    )?;
    alpha.run("grep '^oom_kill [1-9]' /proc/vmstat")?;
    let after = alpha.run(IDENTITY)?;
    ensure!(after == before, "daemons or mounts have changed from\n{before}\nto\n{after}");
    products::verify(site)
}
