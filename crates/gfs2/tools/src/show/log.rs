//! Shows journals, log headers and log descriptors.

use gfs2_format::log::{
    DESCRIPTOR_BYTES, DescriptorKind, FLUSH_FREEZE, FLUSH_NORMAL, FLUSH_SHUTDOWN, FLUSH_SYNC, LogDescriptor,
    LogHeader, RECOVERY, UNMOUNT, USERSPACE,
};
use gfs2_format::{BlockKind, HEADER_BYTES};
use serde_json::{Value, json};
use zerocopy::FromBytes;

use super::page::Page;
use super::{flags, time};
use gfs2_reader::{Inode, ReadError, Reader, nonzero_pointers};

const FLAGS: &[(u32, &str)] = &[
    (UNMOUNT, "unmount"),
    (FLUSH_NORMAL, "flush"),
    (FLUSH_SYNC, "sync"),
    (FLUSH_SHUTDOWN, "shutdown"),
    (FLUSH_FREEZE, "freeze"),
    (RECOVERY, "recovery"),
    (USERSPACE, "userspace"),
    // The kernel function that caused the flush (`GFS2_LFC_*`).
    (0x0000_0100, "for shutdown"),
    (0x0000_0200, "for jdata_wpages"),
    (0x0000_0400, "for set_flags"),
    (0x0000_0800, "for ail_empty_gl"),
    (0x0000_1000, "for ail_flush"),
    (0x0000_2000, "for rgrp_go_sync"),
    (0x0000_4000, "for inode_go_sync"),
    (0x0000_8000, "for inode_go_inval"),
    (0x0001_0000, "for freeze_go_sync"),
    (0x0002_0000, "for kill_sb"),
    (0x0004_0000, "for do_sync"),
    (0x0008_0000, "for inplace_reserve"),
    (0x0010_0000, "for write_inode"),
    (0x0020_0000, "for make_fs_ro"),
    (0x0040_0000, "for sync_fs"),
    (0x0080_0000, "for evict_inode"),
    (0x0100_0000, "for trans_end"),
    (0x0200_0000, "for logd_jflush_reqd"),
    (0x0400_0000, "for logd_ail_flush_reqd"),
];

/// Adds the decoded fields of a log header to the output of `lockstep gfs2 show`. `at` is the header's block
/// number in its journal, if known.
pub fn header(page: &mut Page, block: &[u8], at: Option<u32>) {
    let Ok((header, _)) = LogHeader::ref_from_prefix(block) else { return };
    page.check(LogHeader::read(block, at.unwrap_or(header.block.get())));
    page.explained("sequence", header.sequence.get(), "the highest one marks the journal's head");
    page.field("flags", flags(header.flags.get(), FLAGS));
    page.field("place", header.block.get());
    page.explained("tail", header.tail.get(), "the oldest journal block that replay needs");
    page.field("written", time(header.time_s.get().cast_signed(), header.time_ns.get()));
    page.field("journal", header.journal.get());
    page.explained("total", header.statfs.total.get(), "this node's unsynced change of the block count");
    page.field("free", header.statfs.free.get());
    page.field("inodes", header.statfs.dinodes.get());
}

/// Shows a log descriptor and the block addresses that it lists.
pub fn descriptor(page: &mut Page, block: &[u8]) {
    let Ok((descriptor, rest)) = LogDescriptor::ref_from_prefix(block) else { return };
    let kind = page.check(LogDescriptor::read(block, u32::MAX)).and_then(|(_, kind)| kind);
    page.explained("of", descriptor.kind.get(), kind.map_or("unknown kind", words));
    page.explained(
        "length",
        descriptor.length.get(),
        "blocks to the next descriptor or header, this one included",
    );
    page.field("count", descriptor.count.get());
    let addresses = addresses(rest, kind, descriptor.count.get());
    page.table("blocks", &["block"], addresses.into_iter().map(|addr| vec![json!(addr)]).collect());
}

/// Shows a continuation block of a revoke list.
pub fn revokes(page: &mut Page, block: &[u8]) {
    let rows = nonzero_pointers(&block[HEADER_BYTES..], 0).into_iter().map(|(_, addr)| vec![json!(addr)]);
    page.table("revoked", &["block"], rows.collect());
}

fn words(kind: DescriptorKind) -> &'static str {
    match kind {
        DescriptorKind::Metadata => "metadata",
        DescriptorKind::Revoke => "revokes: earlier copies of these blocks are not replayed",
        DescriptorKind::JournaledData => "data",
    }
}

fn addresses(rest: &[u8], kind: Option<DescriptorKind>, count: u32) -> Vec<u64> {
    // Each journaled data address is followed by an escape flag.
    let each = if kind == Some(DescriptorKind::JournaledData) { 16 } else { 8 };
    let addresses = rest
        .chunks_exact(each)
        .map(|bytes| nonzero_pointers(&bytes[..8], 0).first().map_or(0, |(_, addr)| *addr));
    addresses.take(count as usize).collect()
}

/// One row of the journal summary that `lockstep gfs2 show` prints: consecutive journal blocks of the same
/// kind, such as log headers.
#[derive(Debug)]
struct Run {
    at: u32,
    blocks: u32,
    what: &'static str,
    /// The details shown in this row of the journal summary. For a log descriptor, the block addresses that
    /// it lists. For log headers, the first and last sequence numbers and the flags.
    details: Vec<Value>,
}

const HEADER: &str = "header";

/// Summarizes a whole journal: how much needs replay, and its headers and descriptors.
///
/// # Errors
/// If a block cannot be read.
pub fn journal(page: &mut Page, reader: &Reader<'_>, inode: &Inode) -> Result<(), ReadError> {
    let blocks = reader.content_blocks(inode)?;
    let mut runs: Vec<Run> = Vec::new();
    let mut last: Option<LogHeader> = None;
    let mut follow = 0;
    for (at, addr) in &blocks {
        let at = *at as u32;
        let block = reader.block(*addr)?;
        let header = LogHeader::read(&block, at).ok();
        if let Some(header) = header {
            if last.is_none_or(|last| last.sequence.get() < header.sequence.get()) {
                last = Some(header);
            }
            follow = 0;
            add_header(&mut runs, at, &header);
        } else if follow > 0 {
            // This block is payload of the preceding descriptor.
            follow -= 1;
        } else if BlockKind::of(&block) == Some(BlockKind::LogDescriptor)
            && let Ok((descriptor, kind)) = LogDescriptor::read(&block, blocks.len() as u32)
        {
            follow = descriptor.length.get() - 1;
            let details = addresses(&block[DESCRIPTOR_BYTES..], kind, descriptor.count.get());
            let what = match kind {
                Some(DescriptorKind::Metadata) => "metadata",
                Some(DescriptorKind::Revoke) => "revokes",
                Some(DescriptorKind::JournaledData) => "data",
                None => "unknown",
            };
            let details = details.into_iter().map(Value::from).collect();
            runs.push(Run { at, blocks: descriptor.length.get(), what, details });
        } else {
            add_rest(&mut runs, at);
        }
    }
    match &last {
        None => page.fault("the journal has no valid log header"),
        Some(last) if last.flags.get() & UNMOUNT != 0 => {
            page.explained("to be put back", 0, "the journal is clean")
        }
        Some(last) => {
            let length = blocks.len() as u32;
            let left = (last.block.get() + length - last.tail.get() % length.max(1)) % length.max(1);
            page.explained(
                "to be put back",
                left,
                format!("blocks to replay, starting at journal block {}", last.tail),
            );
        }
    }
    page.field("last header", last.map(|last| last.block.get()));
    let rows = runs
        .into_iter()
        .map(|run| vec![json!(run.at), json!(run.blocks), json!(run.what), run.details.into()]);
    page.table("journal", &["place", "blocks", "what", "of"], rows.collect());
    Ok(())
}

/// Adds a log header to the rows of a journal's summary. Headers with consecutive sequence numbers share one
/// row, since `mkfs.gfs2` fills a journal with headers.
fn add_header(runs: &mut Vec<Run>, at: u32, header: &LogHeader) {
    let number = header.sequence.get();
    let flags = flags(header.flags.get(), FLAGS);
    if let Some(run) = runs.last_mut()
        && let [_, last, known] = &mut run.details[..]
        && last.as_u64().and_then(|last| last.checked_add(1)) == Some(number)
        && *known == flags
    {
        run.blocks += 1;
        *last = json!(number);
        return;
    }
    runs.push(Run { at, blocks: 1, what: HEADER, details: vec![json!(number), json!(number), flags] });
}

/// Adds journal block `at`, which is left over from an earlier pass around the ring, to the rows of a
/// journal's summary.
fn add_rest(runs: &mut Vec<Run>, at: u32) {
    const REST: &str = "left over";
    match runs.last_mut() {
        Some(run) if run.what == REST => run.blocks += 1,
        _ => runs.push(Run { at, blocks: 1, what: REST, details: Vec::new() }),
    }
}
