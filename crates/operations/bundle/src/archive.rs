//! The tar.gz and its manifest.

use std::fs::File;
use std::io;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::json;

use crate::Item;

/// Writes a support archive to `file` as a tar.gz, with a manifest and `items` below the top-level
/// `directory`. Secrets must already have been removed from the items.
pub fn write(file: &File, directory: &str, time: jiff::Timestamp, items: &[Item]) -> io::Result<()> {
    let describe = |item: &Item| {
        let text = item.text.as_ref();
        json!({"source": item.source, "path": text.map(|_| &item.name), "bytes": text.map(String::len), "note": item.note})
    };
    let manifest = json!({
        "version": 1,
        "lockstep": env!("CARGO_PKG_VERSION"),
        "created": format!("{time:.0}"),
        "items": items.iter().map(describe).collect::<Vec<_>>(),
    });
    let manifest = format!("{manifest:#}\n");
    let members = items.iter().filter_map(|item| Some((item.name.as_str(), item.text.as_ref()?)));
    let mut tar = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for (name, text) in [("manifest.json", &manifest)].into_iter().chain(members) {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(time.as_second().unsigned_abs());
        tar.append_data(&mut header, format!("{directory}/{name}"), text.as_bytes())?;
    }
    tar.into_inner()?.finish()?.sync_all()
}
