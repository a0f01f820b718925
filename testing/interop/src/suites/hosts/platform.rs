//! What a guest boots: an image, on its kind of processor, with a security module.

use super::image::Distribution;
use super::machine::Name;
use crate::qemu;

/// An emulated processor does not speculate, and a server needs no graphics or radio. Without `quiet`, the serial
/// console would take most of a boot.
const KERNEL_PARAMETERS: &str = "root=/dev/vda rw quiet systemd.show_status=true mitigations=off no_timer_check \
    tsc=reliable nosoftlockup init_on_alloc=0 systemd.mask=modprobe@drm.service modprobe.blacklist=cfg80211,floppy,ata_piix,ata_generic";

/// Without auditd, denials go to the kernel's log, which must not drop any.
const SELINUX_PARAMETERS: &str = "security=selinux enforcing=1 sysctl.kernel.printk_ratelimit=0";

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
        format!("{KERNEL_PARAMETERS} console={console} {security}")
    }
}
