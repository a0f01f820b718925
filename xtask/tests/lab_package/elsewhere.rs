//! Each kind of installation runs a mirror on servers that have neither the checkout nor the lab's binary.

use std::path::Path;
use std::process::Command;

use crate::site::{AS_RED_HAT, INSTALL, REPOSITORY, Site, cargo_home};

fn pair(test: &str) -> Site {
    let site = Site::bare(test, &["alpha", "bravo"], &["xvdb"]);
    site.upload(&Path::new(REPOSITORY).join("examples/mirror/etc/drbd.d/r0.res"), "/etc/drbd.d/r0.res");
    site.isolate();
    site
}

/// Writes on one server, cuts its power, and reads on the other. Returns the memory map of the survivor's daemon.
fn run_mirror(site: &Site, program: &str) -> String {
    let alpha = site.server("alpha");
    let bravo = site.server("bravo");
    let drbdadm = format!("{program} drbdadm");
    site.all(&format!("{drbdadm} create-md r0; {drbdadm} up r0; {drbdadm} wait-connect r0"));
    alpha.run(&format!("{drbdadm} new-current-uuid --clear-bitmap r0"));
    bravo.wait(&format!("{drbdadm} dstate r0 | grep UpToDate/UpToDate"));
    let written = alpha.run(&format!(
        "{drbdadm} primary r0; mkfs.ext4 -q /dev/drbd0 32M > /dev/null; mount /dev/drbd0 /mnt
        head -c 4M /dev/urandom > /mnt/file; sync /mnt/file /mnt; sha256sum /mnt/file"
    ));
    site.lab().fault(&["power-cut", "alpha"]);
    bravo.wait(&format!("{drbdadm} primary r0"));
    assert_eq!(bravo.run("mount /dev/drbd0 /mnt; sha256sum /mnt/file; umount /mnt"), written);
    let map = bravo.run("cat /proc/$(pgrep -f 'drbd [w]orker')/maps");
    assert!(map.contains(program), "{map}");
    map
}

#[test]
fn the_debian_package_runs_the_mirror() {
    if !fixtures::can_run("the_debian_package_runs_the_mirror") {
        return;
    }
    let site = pair("mirror-deb");
    site.upload(&site.package("deb"), "/root/lockstep.deb");
    site.all(INSTALL);
    run_mirror(&site, "/usr/bin/lockstep");
    site.server("bravo").run(
        "lockstep tls create /root/tls bravo; lockstep tls install /root/tls/bravo
        systemctl enable --now lockstep-web; dpkg --purge lockstep
        test -s /etc/lockstep/tls/node.pem; test -z \"$(find /etc/systemd -name 'lockstep-*')\"; ! pgrep -x lockstep",
    );
}

#[test]
fn the_rpm_runs_the_mirror_on_glibc_2_34_without_io_uring() {
    const TEST: &str = "the_rpm_runs_the_mirror_on_glibc_2_34_without_io_uring";
    let prefix = cargo_home().join("conda/glibc-2.34");
    if !prefix.exists() {
        eprintln!("skip {TEST}: no glibc 2.34, which `cargo xtask setup test` installs with micromamba");
        return;
    }
    if !fixtures::can_run(TEST) {
        return;
    }
    let site = pair("mirror-rpm");
    site.upload(&site.package("rpm"), "/root/lockstep.rpm");
    let libraries = tempfile::NamedTempFile::new().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-chf").arg(libraries.path()).arg("-C").arg(prefix.join("lib")).arg("libgcc_s.so.1");
    assert!(tar.args(["-C", "../x86_64-conda-linux-gnu/sysroot/lib64", "."]).status().unwrap().success());
    site.upload(libraries.path(), "/root/libraries.tar");
    // The filter fails the call as kernel.io_uring_disabled=2 does, which would affect the whole host.
    site.all(&format!(
        r"{AS_RED_HAT}
        printf '[Service]\nSystemCallFilter=~io_uring_setup:EPERM\n' |
            install -D -m 644 /dev/stdin /etc/systemd/system/lockstep-drbd.service.d/filter.conf
        rpm --install /root/lockstep.rpm
        mkdir /usr/el9; tar -xf /root/libraries.tar -C /usr/el9
        /usr/el9/ld-linux-x86-64.so.2 --version | grep 'version 2.34'
        patchelf --set-interpreter /usr/el9/ld-linux-x86-64.so.2 --force-rpath --set-rpath /usr/el9 /usr/bin/lockstep"
    ));
    let map = run_mirror(&site, "/usr/bin/lockstep");
    assert!(
        map.contains("/usr/el9/libc.so.6") && !map.contains("linux-gnu") && !map.contains("io_uring"),
        "{map}"
    );
}

/// Builds the last commit, or `$LOCKSTEP_TEST_COMMIT`, from nothing.
#[test]
fn cargo_install_from_git_runs_the_mirror() {
    if !fixtures::can_run("cargo_install_from_git_runs_the_mirror") {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let url = format!("file://{}", Path::new(REPOSITORY).canonicalize().unwrap().display());
    // Through rustup, which keeps the toolchain file of a dependency from choosing another compiler.
    let mut cargo = Command::new("cargo");
    cargo.args(["install", "--locked", "--debug", "--git", &url, "lockstep", "--root", "."]);
    cargo.args(std::env::var("LOCKSTEP_TEST_COMMIT").map(|commit| format!("--rev={commit}")));
    cargo.current_dir(&root).env_remove("CARGO_TARGET_DIR").env("CARGO_INCREMENTAL", "0");
    assert!(cargo.status().unwrap().success());
    let site = pair("mirror-cargo");
    site.upload(&root.path().join("bin/lockstep"), "/opt/lockstep");
    site.all("chmod +x /opt/lockstep");
    run_mirror(&site, "/opt/lockstep");
}
