//! What a guest boots: an image, on its kind of processor, with a security module.

use super::image::Distribution;
use super::machine::Name;
use crate::qemu;

/// An emulated processor does not speculate. Without `quiet`, the serial console would take most of a boot.
const KERNEL_PARAMETERS: &str = "root=/dev/vda rw quiet systemd.show_status=true mitigations=off no_timer_check \
    tsc=reliable nosoftlockup init_on_alloc=0 cryptomgr.notests=1 8250.nr_uarts=2 net.ifnames=0 systemd.ssh_auto=no";

/// Drivers of hardware that no scenario uses, and of instructions that are slow to emulate. Each costs a boot a second.
const UNUSED_MODULES: &str = "cfg80211,floppy,ata_piix,ata_generic,psmouse,serio_raw,evdev,joydev,button,pcspkr,i2c_piix4,\
    qemu_fw_cfg,ppdev,parport_pc,aesni_intel,ghash_clmulni_intel,crc32_pclmul,crct10dif_pclmul,sha1_ssse3,sha256_ssse3,sha512_ssse3";

/// Units that have nothing to do with storage, the network or logins by SSH and the serial console.
const UNUSED_UNITS: [&str; 9] = [
    "modprobe@drm.service",
    "modprobe@efi_pstore.service",
    "dev-hugepages.mount",
    "dev-mqueue.mount",
    "sys-kernel-tracing.mount",
    "systemd-binfmt.service",
    "proc-sys-fs-binfmt_misc.automount",
    "getty@tty1.service",
    "ldconfig.service",
];

/// Without auditd, denials go to the kernel's log, which must not drop any. The generator, which no guest needs,
/// fails under Debian 13's policy.
const SELINUX_PARAMETERS: &str = "security=selinux enforcing=1 sysctl.kernel.printk_ratelimit=0 systemd.mask=systemd-network-generator.service";

#[derive(Clone, Copy)]
pub struct Platform {
    pub distribution: Distribution,
    /// Otherwise the kernel runs AppArmor, Debian's default.
    pub has_selinux: bool,
}

impl Platform {
    /// The platform of the guest `name` in a scenario for this one.
    pub fn of(self, name: Name) -> Self {
        if name == Name::Delta { Self { distribution: Distribution::Debian13Arm64, ..self } } else { self }
    }

    pub fn security_module(self) -> &'static str {
        if self.has_selinux { "selinux" } else { "apparmor" }
    }

    pub fn emulator(self) -> anyhow::Result<String> {
        if self.distribution.is_arm64() { qemu::arm64_emulator() } else { qemu::emulator() }
    }

    pub fn kernel_parameters(self) -> String {
        let console = if self.distribution.is_arm64() { "ttyAMA0" } else { "ttyS0" };
        let security = if self.has_selinux { SELINUX_PARAMETERS } else { "" };
        let masks = UNUSED_UNITS.map(|unit| format!("systemd.mask={unit}")).join(" ");
        format!(
            "{KERNEL_PARAMETERS} modprobe.blacklist={UNUSED_MODULES} {masks} console={console} {security}"
        )
    }
}
