//! Writes container images of one layer as OCI archives, which containerd, Podman, skopeo and Docker import.
//!
//! The same files give the same archive.

#![forbid(unsafe_code)]

mod programs;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::Context;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tar::{Builder, EntryType, Header};

/// The repository that the Helm chart uses by default. No registry is asked for an image of `localhost`.
pub const REPOSITORY: &str = "localhost/lockstep";

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

enum Entry {
    Directory,
    File { mode: u32, bytes: Vec<u8> },
    Link(PathBuf),
}

/// Files that root owns and that have no time, by relative path.
#[derive(Default)]
pub struct Tree(BTreeMap<PathBuf, Entry>);

impl Tree {
    fn insert(&mut self, path: &Path, entry: Entry) {
        let path = path.strip_prefix("/").unwrap_or(path);
        for parent in path.ancestors().skip(1).filter(|parent| !parent.as_os_str().is_empty()) {
            self.0.entry(parent.to_owned()).or_insert(Entry::Directory);
        }
        self.0.insert(path.to_owned(), entry);
    }

    pub fn add_file(&mut self, path: impl AsRef<Path>, mode: u32, bytes: impl Into<Vec<u8>>) {
        self.insert(path.as_ref(), Entry::File { mode, bytes: bytes.into() });
    }

    pub fn add_copy(&mut self, path: impl AsRef<Path>, mode: u32, source: &Path) -> anyhow::Result<()> {
        self.add_file(
            path,
            mode,
            std::fs::read(source).with_context(|| format!("reading {}", source.display()))?,
        );
        Ok(())
    }

    pub fn add_link(&mut self, path: impl AsRef<Path>, target: impl Into<PathBuf>) {
        self.insert(path.as_ref(), Entry::Link(target.into()));
    }

    fn to_tar(&self) -> io::Result<Vec<u8>> {
        let mut builder = Builder::new(Vec::new());
        for (path, entry) in &self.0 {
            let (kind, mode, bytes): (_, _, &[u8]) = match entry {
                Entry::Directory => (EntryType::Directory, 0o755, &[]),
                Entry::File { mode, bytes } => (EntryType::Regular, *mode, bytes),
                Entry::Link(_) => (EntryType::Symlink, 0o777, &[]),
            };
            let mut header = Header::new_gnu();
            header.set_entry_type(kind);
            header.set_mode(mode);
            header.set_size(bytes.len() as u64);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(0);
            match entry {
                Entry::Link(target) => builder.append_link(&mut header, path, target)?,
                _ => builder.append_data(&mut header, path, bytes)?,
            }
        }
        builder.into_inner()
    }

    /// The tree as a compressed tar archive.
    pub fn to_tgz(&self) -> io::Result<Vec<u8>> {
        gzip(&self.to_tar()?)
    }

    /// Stores `bytes` as a blob of an image layout, and returns its descriptor.
    fn add_blob(&mut self, media_type: &str, bytes: Vec<u8>) -> Value {
        let digest = digest(&bytes);
        let descriptor = json!({"mediaType": media_type, "digest": digest, "size": bytes.len()});
        self.add_file(blob_path(&descriptor), 0o644, bytes);
        descriptor
    }
}

fn gzip(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes)?;
    encoder.finish()
}

fn digest(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().fold("sha256:".to_owned(), |text, byte| format!("{text}{byte:02x}"))
}

fn blob_path(descriptor: &Value) -> String {
    format!("blobs/{}", descriptor["digest"].as_str().unwrap_or_default().replace(':', "/"))
}

pub struct Image {
    files: Tree,
    architecture: &'static str,
    entrypoint: Vec<String>,
}

impl Image {
    /// An image that runs `program`, as `/usr/bin/NAME`, with `arguments`. It has the libraries that the program needs.
    pub fn of_program(program: &Path, name: &str, arguments: &[&str]) -> anyhow::Result<Self> {
        let mut files = Tree::default();
        let path = format!("/usr/bin/{name}");
        let architecture = programs::add(&mut files, program, &path)?;
        let entrypoint = [path].into_iter().chain(arguments.iter().map(|word| (*word).to_owned())).collect();
        Ok(Self { files, architecture, entrypoint })
    }

    /// Adds a further program as `/usr/bin/NAME`, with its libraries.
    pub fn add_program(&mut self, program: &Path, name: &str) -> anyhow::Result<()> {
        programs::add(&mut self.files, program, &format!("/usr/bin/{name}")).map(drop)
    }

    /// The architecture's name in Debian and in Go.
    pub const fn architecture(&self) -> &'static str {
        self.architecture
    }

    pub const fn files(&mut self) -> &mut Tree {
        &mut self.files
    }

    /// The archive, in which the image is called `REPOSITORY:TAG`.
    pub fn to_archive(&self, repository: &str, tag: &str, is_compressed: bool) -> io::Result<Vec<u8>> {
        let mut layout = Tree::default();
        let layer = self.files.to_tar()?;
        let name = format!("{repository}:{tag}");
        let configuration = json!({
            "architecture": self.architecture,
            "os": "linux",
            "config": {"Entrypoint": self.entrypoint, "Env": ["PATH=/usr/bin"]},
            "rootfs": {"type": "layers", "diff_ids": [digest(&layer)]},
        });
        let layer = match is_compressed {
            true => layout.add_blob("application/vnd.oci.image.layer.v1.tar+gzip", gzip(&layer)?),
            false => layout.add_blob("application/vnd.oci.image.layer.v1.tar", layer),
        };
        let configuration =
            layout.add_blob("application/vnd.oci.image.config.v1+json", configuration.to_string().into());
        // Docker before version 25 reads only this.
        let for_docker =
            json!([{"Config": blob_path(&configuration), "RepoTags": [name], "Layers": [blob_path(&layer)]}]);
        layout.add_file("manifest.json", 0o644, for_docker.to_string());
        let manifest =
            json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": configuration, "layers": [layer]});
        let mut manifest = layout.add_blob(MANIFEST, manifest.to_string().into());
        manifest["annotations"] =
            json!({"io.containerd.image.name": name, "org.opencontainers.image.ref.name": tag});
        layout.add_file(
            "index.json",
            0o644,
            json!({"schemaVersion": 2, "manifests": [manifest]}).to_string(),
        );
        layout.add_file("oci-layout", 0o644, json!({"imageLayoutVersion": "1.0.0"}).to_string());
        layout.to_tar()
    }
}
