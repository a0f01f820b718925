//! The format of a backup: a tar.gz with a manifest, followed by files and directories at their paths.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::path::Path;

use anyhow::{Context, bail, ensure};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};
use tar::{EntryType, Header};

use super::contents::{self, Entries, Entry};

const MANIFEST: &str = "lockstep-backup.json";

const VERSION: u32 = 1;

/// The limit for the uncompressed archive, with its headers and padding.
const BYTES_MAX: u64 = 2 * contents::BYTES_MAX;

#[derive(Debug, Eq, PartialEq)]
pub struct Backup {
    pub host: String,
    /// Those that `lockstep links` had enabled.
    pub products: BTreeSet<String>,
    /// Every path is [known](contents::is_known), and none is below a file.
    pub entries: Entries,
}

#[derive(Deserialize, Serialize)]
struct Manifest {
    version: u32,
    #[serde(default)]
    host: String,
    #[serde(default)]
    products: BTreeSet<String>,
}

impl Backup {
    pub fn write(&self, output: impl Write) -> io::Result<()> {
        let manifest =
            Manifest { version: VERSION, host: self.host.clone(), products: self.products.clone() };
        let contents = Some(serde_json::to_vec_pretty(&manifest)?);
        let manifest = Entry { mode: 0o600, user: "root".into(), group: "root".into(), contents };
        let files = self.entries.iter().map(|(path, entry)| (path.as_path(), entry));
        let now = jiff::Timestamp::now().as_second().unsigned_abs();
        let mut tar = tar::Builder::new(GzEncoder::new(output, Compression::default()));
        for (path, entry) in [(Path::new(MANIFEST), &manifest)].into_iter().chain(files) {
            let bytes = entry.contents.as_deref().unwrap_or_default();
            let mut header = Header::new_gnu();
            header.set_entry_type(if entry.contents.is_some() {
                EntryType::Regular
            } else {
                EntryType::Directory
            });
            header.set_size(bytes.len() as u64);
            header.set_mode(entry.mode);
            header.set_mtime(now);
            header.set_uid(0);
            header.set_gid(0);
            header.set_username(&entry.user)?;
            header.set_groupname(&entry.group)?;
            tar.append_data(&mut header, path, bytes)?;
        }
        tar.into_inner()?.finish().map(drop)
    }

    /// Reads and checks a whole backup.
    pub fn read(input: impl Read) -> anyhow::Result<Self> {
        // gzip's checksum comes last, and covers everything.
        let mut bytes = Vec::new();
        let size = GzDecoder::new(input).take(BYTES_MAX + 1).read_to_end(&mut bytes);
        let size = size.context("it is damaged, or not a backup")? as u64;
        ensure!(size <= BYTES_MAX, "it exceeds {} MiB, which no backup does", BYTES_MAX >> 20);
        let mut tar = tar::Archive::new(&bytes[..]);
        let mut members = tar.entries()?;
        let first =
            members.next().and_then(Result::ok).filter(|first| *first.path_bytes() == *MANIFEST.as_bytes());
        let first = first.filter(|first| first.header().entry_type().is_file());
        let first = first.context("`lockstep backup create` has not written it")?;
        let Manifest { version, host, products } = serde_json::from_reader(first).context(MANIFEST)?;
        ensure!(version == VERSION, "its format has version {version}, and this release reads {VERSION}");
        let mut entries = Entries::new();
        for member in members {
            let member = member?;
            let path = member.path()?.into_owned();
            ensure!(contents::is_known(&path), "{path:?} is not a path of the configuration");
            let entry = read_entry(member).with_context(|| format!("{path:?}"))?;
            ensure!(entries.insert(path.clone(), entry).is_none(), "it has {path:?} twice");
        }
        let is_file = |path: &Path| entries.get(path).is_some_and(|entry| entry.contents.is_some());
        if let Some(path) = entries.keys().find(|path| path.ancestors().skip(1).any(is_file)) {
            bail!("{path:?} is below a file");
        }
        Ok(Self { host, products, entries })
    }
}

fn read_entry(mut member: tar::Entry<'_, &[u8]>) -> anyhow::Result<Entry> {
    let header = member.header().clone();
    let contents = match header.entry_type() {
        EntryType::Directory => None,
        EntryType::Regular => {
            let mut bytes = Vec::new();
            ensure!(member.read_to_end(&mut bytes)? as u64 == member.size(), "it is truncated");
            Some(bytes)
        }
        _ => bail!("it is neither a file nor a directory"),
    };
    let [user, group] =
        [header.username()?, header.groupname()?].map(|name| name.unwrap_or("root").to_owned());
    Ok(Entry { mode: header.mode()? & 0o777, user, group, contents })
}
