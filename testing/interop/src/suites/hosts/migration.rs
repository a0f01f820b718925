//! Live migration of a virtual machine whose image is on a shared GFS2, with the settings of docs/takeover.md.

use super::guest::Guest;
use super::site::Site;

const DOMAIN: &str = "<domain type='qemu'>
  <name>guest</name>
  <memory unit='MiB'>16</memory><os><type machine='microvm'>hvm</type></os>
  <devices>
    <disk type='file'><driver name='qemu' type='raw' cache='none'/><source file='/srv/shared/image'/>
      <target dev='vda' bus='virtio'/><address type='virtio-mmio'/></disk>
    <controller type='usb' model='none'/><memballoon model='none'/>
  </devices>
</domain>";

fn migrate(to: &Guest, options: &str) -> String {
    format!("virsh migrate --live {options} guest qemu+tcp://{}/system", to.name().text())
}

/// Has QEMU write 4 KiB of `letter` at that many times 4 KiB.
fn write(letter: u8) -> String {
    let offset = u32::from(letter) * 4096;
    format!(
        "virsh qemu-monitor-command --hmp guest 'qemu-io -d virtio-disk0 \"write -P {letter} {offset} 4k\"'"
    )
}

pub fn there_and_back(site: &Site) -> anyhow::Result<()> {
    let [alpha, bravo] = site.pair();
    site.both(
        "echo 'auth_tcp = \"none\"' >> /etc/libvirt/libvirtd.conf
        systemctl start libvirtd-tcp.socket virtlogd.socket libvirtd; virsh capabilities",
    )?;
    alpha.run(&format!(
        "truncate -s 16M /srv/shared/image; chown libvirt-qemu: /srv/shared/image
        virsh create /dev/stdin << END\n{DOMAIN}\nEND\n{}",
        write(b'a')
    ))?;
    alpha.run(&format!("({} || echo refused) 2>&1 | grep 'without shared storage'", migrate(bravo, "")))?;
    let (setting, options) = if alpha.run("virsh --version")?.starts_with("9.") {
        ("dynamic_ownership = 0", "--unsafe")
    } else {
        (r#"shared_filesystems = [ "/srv/shared" ]"#, "")
    };
    site.both(&format!(
        "echo '{setting}' >> /etc/libvirt/qemu.conf; systemctl restart libvirtd; virsh list"
    ))?;
    for (from, to, letter) in [(alpha, bravo, b'b'), (bravo, alpha, b'c')] {
        from.run(&migrate(to, options))?;
        to.expect("virsh domstate guest | xargs; stat -c %U /srv/shared/image", "running\nlibvirt-qemu")?;
        to.run(&write(letter))?;
    }
    bravo.expect(r"tr -d '\0' < /srv/shared/image | tr -s abc", "abc")
}
