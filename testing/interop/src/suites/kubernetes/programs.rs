//! Kubernetes and what it runs on, unpacked below the build directory, and the images for its nodes.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use fixtures::subprocess;
use image_archive::{Image, REPOSITORY};

use crate::qemu;

const INSTALL_SCRIPT: &str = include_str!("files/install.sh");
const INSTALL_TIME_MAX: Duration = Duration::from_secs(1200);

/// The tag of the image with the program under test, as in the chart.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Downloads the programs unless they are there, and returns the directory with all of them.
pub fn install() -> anyhow::Result<PathBuf> {
    let directory = qemu::build_directory()?.join("kubernetes");
    fs::create_dir_all(&directory)?;
    let lock = File::open(&directory)?;
    lock.lock()?;
    let stamp = directory.join("installed-by");
    if !fs::read_to_string(&stamp).is_ok_and(|script| script == INSTALL_SCRIPT) {
        eprintln!("unpacking Kubernetes, etcd and containerd in {}", directory.display());
        let mut shell = Command::new("sh");
        let finished =
            subprocess::finish(shell.args(["-c", INSTALL_SCRIPT]).current_dir(&directory), INSTALL_TIME_MAX)?;
        ensure!(finished.status == Some(0), "cannot install Kubernetes:\n{}", finished.stderr);
        fs::write(stamp, INSTALL_SCRIPT)?;
    }
    Ok(directory.join("bin"))
}

/// Writes an archive for each image into `directory`: BusyBox, the driver, the same with the tags `next` and `last` and
/// other bytes, and each of `sidecars`.
pub fn write_images(directory: &Path, programs: &Path, sidecars: &[PathBuf]) -> anyhow::Result<()> {
    let write = |image: &Image, repository: &str, tag: &str| {
        let file = directory.join(format!("{}-{tag}.oci", repository.replace('/', "-")));
        fs::write(file, image.to_archive(repository, tag, false)?)
    };
    let busybox = programs.join("busybox");
    let mut tools = Image::of_program(&busybox, "busybox", &["sleep", "1000d"])?;
    for name in
        subprocess::output(Command::new(&busybox).arg("--list"))?.lines().filter(|name| *name != "busybox")
    {
        tools.files().add_link(format!("/usr/bin/{name}"), "busybox");
    }
    tools.add_program(Path::new("/usr/bin/flock"), "flock")?;
    write(&tools, "localhost/busybox", "1")?;
    let mut driver = Image::of_program(&fixtures::program(), "lockstep", &["csi"])?;
    write(&driver, REPOSITORY, VERSION)?;
    for tag in ["next", "last"] {
        driver.files().add_file(
            "/usr/bin/lockstep",
            0o755,
            [fs::read(fixtures::program())?, tag.into()].concat(),
        );
        write(&driver, REPOSITORY, tag)?;
    }
    for sidecar in sidecars {
        let name = sidecar.file_name().unwrap_or_default().to_string_lossy();
        write(&Image::of_program(sidecar, &name, &[])?, &format!("localhost/{name}"), "1")?;
    }
    Ok(())
}
