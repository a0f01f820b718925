//! The table of all fuzz targets.

mod cluster_beat;
mod cluster_cib;
mod cluster_groups;
mod cluster_locks;
mod control_frame;
mod drbd_activity_log;
mod drbd_bitmap_rle;
mod drbd_conf;
mod drbd_disk;
mod drbd_dump;
mod drbd_gi;
mod drbd_meta;
mod drbd_peer;
mod drbd_stream;
mod drbd_wire;
mod fuse_request;
mod geo_brick;
mod geo_journal;
mod gfs2_block;
mod gfs2_image;
mod gfs2_undo;
mod gluster_call;
mod gluster_text;
mod nbd_option;
mod sbd_disk;

/// A fuzz target: an entry point into one parser or state machine that handles untrusted input, with the
/// limits for fuzzing it.
pub struct Target {
    /// The name on the command line, and of the corpus directory.
    pub name: &'static str,
    /// A description of the kind of input that the fuzz target parses, shown by `--list`.
    pub reads: &'static str,
    /// The maximum length of the inputs that the fuzzer generates for this target. Longer inputs would only
    /// cost time.
    pub bytes_max: usize,
    /// The maximum heap memory that the fuzz target may use for one input.
    pub held_bytes_max: usize,
    /// Processes one input. A panic means a bug.
    pub run: fn(&[u8]),
}

impl Target {
    /// Processes one input, and panics if that takes too much memory.
    pub fn check(&self, input: &[u8]) {
        let ((), bytes) = crate::memory::measure_peak(|| (self.run)(input));
        assert!(bytes <= self.held_bytes_max, "{} holds {bytes} bytes", self.name);
    }
}

/// All fuzz targets, in the order of `--list`.
pub const TARGETS: &[Target] = &[
    Target {
        name: "cluster-beat",
        reads: "a node's heartbeat",
        bytes_max: 4096,
        held_bytes_max: 1 << 20,
        run: cluster_beat::run,
    },
    Target {
        name: "cluster-cib",
        reads: "a CIB with its status",
        bytes_max: 8192,
        held_bytes_max: 16 << 20,
        run: cluster_cib::run,
    },
    Target {
        name: "cluster-groups",
        reads: "another node's dlm_controld",
        bytes_max: 8192,
        held_bytes_max: 1 << 20,
        run: cluster_groups::run,
    },
    Target {
        name: "cluster-locks",
        reads: "another node's lock manager",
        bytes_max: 8192,
        held_bytes_max: 1 << 20,
        run: cluster_locks::run,
    },
    Target {
        name: "sbd-disk",
        reads: "the header, slots and mailboxes of an SBD device",
        bytes_max: 1024,
        held_bytes_max: 1 << 20,
        run: sbd_disk::run,
    },
    Target {
        name: "drbd-wire",
        reads: "a peer's packets, both sockets",
        bytes_max: 8192,
        held_bytes_max: 1 << 20,
        run: drbd_wire::run,
    },
    Target {
        name: "drbd-stream",
        reads: "a peer's socket in odd pieces",
        bytes_max: 8192,
        held_bytes_max: 8 << 20,
        run: drbd_stream::run,
    },
    Target {
        name: "drbd-peer",
        reads: "a peer that lies, in any state",
        bytes_max: 1024,
        held_bytes_max: 64 << 20,
        run: drbd_peer::run,
    },
    Target {
        name: "drbd-meta",
        reads: "the superblock of a disk",
        bytes_max: 4096,
        held_bytes_max: 1 << 20,
        run: drbd_meta::run,
    },
    Target {
        name: "drbd-activity-log",
        reads: "the activity log of a disk",
        bytes_max: 32 << 10,
        held_bytes_max: 1 << 20,
        run: drbd_activity_log::run,
    },
    Target {
        name: "drbd-disk",
        reads: "a disk that is attached",
        bytes_max: 4096,
        held_bytes_max: 64 << 20,
        run: drbd_disk::run,
    },
    Target {
        name: "drbd-bitmap-rle",
        reads: "a peer's bitmap",
        bytes_max: 4096,
        held_bytes_max: 1 << 20,
        run: drbd_bitmap_rle::run,
    },
    Target {
        name: "drbd-conf",
        reads: "drbd.conf and what it includes",
        bytes_max: 8192,
        held_bytes_max: 4 << 20,
        run: drbd_conf::run,
    },
    Target {
        name: "drbd-dump",
        reads: "meta-data as text, for restore-md",
        bytes_max: 8192,
        held_bytes_max: 1 << 20,
        run: drbd_dump::run,
    },
    Target {
        name: "drbd-gi",
        reads: "generation identifiers as text",
        bytes_max: 256,
        held_bytes_max: 1 << 20,
        run: drbd_gi::run,
    },
    Target {
        name: "fuse-request",
        reads: "a request of the kernel",
        bytes_max: 4096,
        held_bytes_max: 1 << 20,
        run: fuse_request::run,
    },
    Target {
        name: "gfs2-block",
        reads: "a block of GFS2 metadata",
        bytes_max: 4096,
        held_bytes_max: 1 << 20,
        run: gfs2_block::run,
    },
    Target {
        name: "gfs2-image",
        reads: "a GFS2 with wrong bytes that is mounted",
        bytes_max: 256,
        held_bytes_max: 96 << 20,
        run: gfs2_image::run,
    },
    Target {
        name: "gfs2-undo",
        reads: "the undo file of fsck.gfs2",
        bytes_max: 4096,
        held_bytes_max: 2 << 20,
        run: gfs2_undo::run,
    },
    Target {
        name: "gluster-call",
        reads: "a GlusterFS client's calls",
        bytes_max: 8192,
        held_bytes_max: 1 << 20,
        run: gluster_call::run,
    },
    Target {
        name: "gluster-text",
        reads: "volfiles and glusterd's store",
        bytes_max: 8192,
        held_bytes_max: 1 << 20,
        run: gluster_text::run,
    },
    Target {
        name: "geo-journal",
        reads: "a brick's journal for geo-replication",
        bytes_max: 1024,
        held_bytes_max: 8 << 20,
        run: geo_journal::run,
    },
    Target {
        name: "geo-cursor",
        reads: "a session's cursor on a brick",
        bytes_max: 1024,
        held_bytes_max: 1 << 20,
        run: geo_brick::run_cursor,
    },
    Target {
        name: "geo-changelog",
        reads: "a changelog of GlusterFS's brick",
        bytes_max: 1024,
        held_bytes_max: 2 << 20,
        run: geo_brick::run_changelog,
    },
    Target {
        name: "nbd-option",
        reads: "an NBD client",
        bytes_max: 4096,
        held_bytes_max: 64 << 20,
        run: nbd_option::run,
    },
    Target {
        name: "control-frame",
        reads: "a command over the control socket",
        bytes_max: 4096,
        held_bytes_max: 1 << 20,
        run: control_frame::run,
    },
];

#[cfg(test)]
mod tests {
    use super::TARGETS;
    use crate::corpus;

    #[test]
    fn every_corpus_is_there_and_is_read_within_the_limits() {
        for target in TARGETS {
            for (_, input) in corpus::load(target.name).expect("a corpus") {
                target.check(&input);
            }
        }
    }
}
