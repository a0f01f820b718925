//! The files that a server gets once, on its first boot.

use std::fs::{self, File};
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use super::{image, mkdir};
use crate::error::{Context, Result};
use crate::state::{Init, Server};
use crate::systemd;

/// On a server's first boot, writes its host name, default configuration and injected files.
pub fn write_files(directory: &Path, root: &Path, server: &Server) -> Result<()> {
    let done = directory.join("born");
    if done.exists() {
        return Ok(());
    }
    let write = |path: &str, text: String| -> Result<()> {
        let path = root.join(path);
        mkdir(path.parent().unwrap_or(root))?;
        fs::write(&path, text).context(|| format!("write {}", path.display()))
    };
    let own = server.own_address().unwrap_or(Ipv4Addr::new(127, 0, 1, 1));
    write("etc/hostname", format!("{}\n", server.name))?;
    write("etc/hosts", format!("127.0.0.1 localhost\n::1 localhost\n{own} {}\n", server.name))?;
    if server.init == Init::Systemd {
        systemd::files::first_boot(root, server)?;
    }
    mkdir(&root.join("etc/drbd.d"))?;
    if !root.join("etc/drbd.conf").exists() {
        let includes = "include \"drbd.d/global_common.conf\";\ninclude \"drbd.d/*.res\";\n";
        write("etc/drbd.conf", includes.to_owned())?;
    }
    if !root.join("etc/drbd.d/global_common.conf").exists() {
        let sections = "global {\n\tusage-count no;\n}\n\ncommon {\n\tprotocol C;\n\n\tsyncer {\n\t}\n}\n";
        write("etc/drbd.d/global_common.conf", sections.to_owned())?;
    }
    for (path, text) in image(server).and_then(|image| image.distribution).map_or(&[][..], |d| d.files) {
        write(path, (*text).to_owned())?;
    }
    for (index, file) in server.inject.iter().enumerate() {
        inject(&directory.join("inject").join(index.to_string()), root, &file.path, file.mode)?;
    }
    File::create(&done).map(drop).context(|| format!("create {}", done.display()))
}

/// Copies an injected file into the server. New directories below /root get mode 0700, as ssh requires.
fn inject(source: &Path, root: &Path, inside: &str, mode: u32) -> Result<()> {
    let target = root.join(inside.trim_start_matches('/'));
    let mut missing: Vec<PathBuf> =
        target.ancestors().skip(1).take_while(|path| !path.exists()).map(Path::to_owned).collect();
    while let Some(directory) = missing.pop() {
        let mode = if directory.starts_with(root.join("root")) { 0o700 } else { 0o755 };
        fs::create_dir(&directory)
            .and_then(|()| fs::set_permissions(&directory, fs::Permissions::from_mode(mode)))
            .context(|| format!("create {}", directory.display()))?;
    }
    let copy = || -> io::Result<()> {
        let bytes = fs::read(source)?;
        let mut file =
            fs::OpenOptions::new().create(true).write(true).truncate(true).mode(mode).open(&target)?;
        file.write_all(&bytes)?;
        file.set_permissions(fs::Permissions::from_mode(mode))
    };
    copy().context(|| format!("write {inside} in the server"))
}
