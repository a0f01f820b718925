//! A guest with Debian's newest kernel, under QEMU's software emulation.
//!
//! Unlike User Mode Linux it has ublk, and its system calls are no dearer than its other instructions. The kernel and
//! QEMU are unpacked below the build directory on first use, so the host's packages stay as they are.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use fixtures::subprocess;

const INSTALL_SCRIPT: &str = include_str!("qemu/install.sh");
const INSTALL_TIME_MAX: Duration = Duration::from_secs(1200);

const MEMORY: &str = "1G";

/// Cargo's target directory.
pub(crate) fn build_directory() -> anyhow::Result<PathBuf> {
    Ok(std::env::current_exe()?.ancestors().nth(2).context("the build directory")?.to_owned())
}

fn directory() -> anyhow::Result<PathBuf> {
    Ok(build_directory()?.join("guest"))
}

/// The guest's kernel, which exists after [`install`].
pub(crate) fn kernel() -> anyhow::Result<PathBuf> {
    Ok(directory()?.join("vmlinuz"))
}

/// A file that [`install`] writes last.
pub(crate) fn stamp() -> anyhow::Result<PathBuf> {
    Ok(directory()?.join("installed-by"))
}

/// Downloads the guest unless it is there. Call it before entering a private network.
pub fn install() -> anyhow::Result<()> {
    let directory = directory()?;
    fs::create_dir_all(&directory)?;
    let lock = File::open(&directory)?;
    lock.lock()?;
    let stamp = stamp()?;
    if fs::read_to_string(&stamp).is_ok_and(|script| script == INSTALL_SCRIPT) {
        return Ok(());
    }
    eprintln!("unpacking QEMU and Debian's kernel in {}", directory.display());
    let finished = subprocess::finish(
        Command::new("sh").args(["-c", INSTALL_SCRIPT]).current_dir(&directory),
        INSTALL_TIME_MAX,
    )?;
    ensure!(finished.status == Some(0), "cannot install the guest:\n{}", finished.stderr);
    Ok(fs::write(stamp, INSTALL_SCRIPT)?)
}

/// The start of every QEMU command line: an emulated machine without devices.
pub(crate) fn emulator() -> anyhow::Result<String> {
    emulator_of("x86_64 -cpu Westmere")
}

/// The same for arm64. This processor has no pointer authentication, which is slow to emulate.
pub(crate) fn arm64_emulator() -> anyhow::Result<String> {
    emulator_of("aarch64 -machine virt -cpu cortex-a72")
}

fn emulator_of(machine: &str) -> anyhow::Result<String> {
    let root = directory()?.join("root");
    let root = root.display();
    let libraries = format!("{root}/usr/lib/x86_64-linux-gnu");
    Ok(format!(
        "{libraries}/ld-linux-x86-64.so.2 --library-path {libraries} {root}/usr/bin/qemu-system-{machine}
         -L {root}/usr/share/qemu -L {root}/usr/share/seabios
         -accel tcg -nodefaults -no-user-config -display none"
    ))
}

/// The command line of a guest whose first serial line is standard input and output.
pub(crate) fn command_line(
    parameters: &[String],
    tap: &str,
    mac: &str,
    shared_dir: &Path,
    disk: &Path,
) -> anyhow::Result<Vec<String>> {
    let guest = directory()?;
    let guest = guest.display();
    let shared_dir = shared_dir.display();
    let disk = disk.display();
    let emulator = emulator()?;
    let options = format!(
        "{emulator} -m {MEMORY} -no-reboot
         -serial stdio -chardev file,id=console,path={shared_dir}/console,append=on -serial chardev:console
         -virtfs local,path=/,mount_tag=root,security_model=none,readonly=on,multidevs=remap
         -virtfs local,path={shared_dir},mount_tag=mailbox,security_model=none
         -drive file={disk},format=raw,if=virtio,discard=unmap,file.locking=off
         -netdev tap,id=net,ifname={tap},script=no,downscript=no -device virtio-net-pci,netdev=net,mac={mac},romfile=
         -kernel {guest}/vmlinuz -initrd {guest}/initrd -append"
    );
    // An emulated processor does not speculate, and page table isolation would flush its TLB in each system call.
    let parameters = format!(
        "console=ttyS1 mitigations=off lockstep_modules={guest}/root/lib/modules {}",
        parameters.join(" ")
    );
    Ok(options.split_whitespace().map(str::to_owned).chain([parameters]).collect())
}
