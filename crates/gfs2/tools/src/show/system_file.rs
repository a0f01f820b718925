//! Shows the content of system files.

use gfs2_format::quota::{InumRange, Quota, QuotaChange, QuotaId, StatfsChange};
use gfs2_format::{BlockKind, HEADER_BYTES};
use serde_json::{Value, json};
use zerocopy::FromBytes;

use super::disk_map::DiskMap;
use super::log;
use super::page::Page;
use gfs2_reader::{Inode, ReadError, Reader};

/// Adds the decoded content of the GFS2 system file at `path`, such as `rindex` or a journal, to the output
/// of `lockstep gfs2 show`. Returns false if its format is not known.
///
/// # Errors
/// If a block cannot be read.
pub fn content(page: &mut Page, map: &DiskMap<'_>, path: &str, inode: &Inode) -> Result<bool, ReadError> {
    let name =
        path.rsplit('/').next().unwrap_or_default().trim_end_matches(|letter: char| letter.is_ascii_digit());
    let reader = &map.reader;
    match name {
        "journal" => log::journal(page, reader, inode)?,
        "rindex" => index(page, reader, inode)?,
        "quota" => quotas(page, reader, inode)?,
        "quota_change" => {
            for (_, block) in reader.content_blocks(inode)? {
                changes(page, &reader.block(block)?);
            }
        }
        "inum" => {
            let next = u64::read_from_prefix(&inode.body).map_or(0, |(next, _)| u64::from_be(next));
            page.explained("next number", next, "for a new inode");
        }
        "inum_range" => {
            let Ok((range, _)) = InumRange::ref_from_prefix(&inode.body) else { return Ok(false) };
            page.explained("next number", range.start.get(), "for a new inode of this node");
            page.explained("numbers", range.length.get(), "remaining in the range");
        }
        "statfs" | "statfs_change" => {
            let Ok((counters, _)) = StatfsChange::ref_from_prefix(&inode.body) else { return Ok(false) };
            page.explained("total", counters.total.get(), "allocatable blocks");
            page.field("free", counters.free.get());
            page.field("inodes", counters.dinodes.get());
        }
        _ => return Ok(false),
    }
    Ok(true)
}

fn index(page: &mut Page, reader: &Reader<'_>, inode: &Inode) -> Result<(), ReadError> {
    let mut rows = Vec::new();
    for (number, entry) in reader.resource_groups(inode)?.into_iter().enumerate() {
        if let Err(malformed) = entry.check(&reader.geometry, reader.device_blocks()) {
            page.fault(format!("entry {number}: {malformed}"));
        }
        let numbers =
            [entry.addr.get(), entry.length.get().into(), entry.data0.get(), entry.data.get().into()];
        rows.push(numbers.map(Value::from).to_vec());
    }
    page.table("resource groups", &["block", "bitmap blocks", "first block", "blocks"], rows);
    Ok(())
}

fn id_columns(id: QuotaId) -> [Value; 2] {
    match id {
        QuotaId::User(id) => [json!("user"), json!(id)],
        QuotaId::Group(id) => [json!("group"), json!(id)],
    }
}

/// Shows the non-zero records of the `quota` file. Reads only allocated blocks, because the file can be huge
/// and sparse.
fn quotas(page: &mut Page, reader: &Reader<'_>, inode: &Inode) -> Result<(), ReadError> {
    const RECORD_BYTES: u64 = size_of::<Quota>() as u64;
    let block_bytes = reader.geometry.block.bytes() as u64;
    let blocks =
        if inode.dinode.is_stuffed() { vec![(0, inode.addr)] } else { reader.content_blocks(inode)? };
    let mut rows = Vec::new();
    let mut next = 0;
    for (place, _) in blocks {
        let first = (place.saturating_mul(block_bytes) / RECORD_BYTES).max(next);
        let end = (place + 1).saturating_mul(block_bytes).div_ceil(RECORD_BYTES);
        next = end.min(inode.dinode.size.get() / RECORD_BYTES);
        for record in first..next {
            let Ok(quota) =
                Quota::read_from_bytes(&reader.bytes(inode, record * RECORD_BYTES, size_of::<Quota>())?)
            else {
                continue;
            };
            if (quota.limit.get(), quota.warn.get(), quota.value.get()) == (0, 0, 0) {
                continue;
            }
            let id = (record / 2) as u32;
            let [kind, id] = id_columns(if record % 2 == 0 { QuotaId::User(id) } else { QuotaId::Group(id) });
            rows.push(vec![
                kind,
                id,
                json!(quota.value.get()),
                json!(quota.limit.get()),
                json!(quota.warn.get()),
            ]);
        }
    }
    page.table("quotas", &["whose", "id", "blocks", "limit", "warn"], rows);
    Ok(())
}

/// Adds the used records in one block of a `quota_change` file to the output of `lockstep gfs2 show`.
pub fn changes(page: &mut Page, block: &[u8]) {
    page.check(BlockKind::QuotaChange.check(block));
    let records = block[HEADER_BYTES..].as_chunks::<{ size_of::<QuotaChange>() }>().0.iter();
    let changes = records.filter_map(|bytes| QuotaChange::read_from_bytes(bytes).ok());
    let rows = changes.filter(|change| change.change != 0).map(|change| {
        let [kind, id] = id_columns(change.quota_id());
        vec![kind, id, json!(change.change.get())]
    });
    page.table("changes", &["whose", "id", "blocks"], rows.collect());
}
