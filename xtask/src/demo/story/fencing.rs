//! One of two Primaries loses power, is fenced and comes back, while the other keeps serving.

use std::time::{Duration, Instant};

use anyhow::ensure;

use crate::demo::story::{STATE_TIME_MAX, Story, is_in_sync};
use crate::demo::tutorial::block;
use crate::demo::work::{Workload, files_below};

/// The contents of the web page that the demo serves while a server fails.
const PAGE: &str = "one tree";

/// A shell loop that requests the demo's web page continuously.
const VISITOR: &str = "while sleep 0.02; do curl -sf -m 30 http://drbd0 || echo no answer; done";

/// The number of files that each of the demo's background writers must have written and fsynced before the
/// power cut.
const FILES_MIN: usize = 30;

/// The directory in which the demo's background writer on drbd0 creates its files.
const OURS: &str = "/clustered/log0";
const THEIRS: &str = "/clustered/log1";

/// The demo's background workloads, a file writer and a web client, which run in the server drbd0 while its
/// peer fails and recovers.
pub(super) struct Workloads {
    writer: Workload,
    visitor: Workload,
}

impl Story<'_> {
    pub(super) fn fence_device(&mut self) -> anyhow::Result<()> {
        self.screen.chapter("A way to turn a lost server off");
        self.screen.narrate(
            "An unresponsive server may still write. The tutorial's `stonith:null` cannot fence it, so the other server\n\
             would wait for an administrator. Like a real cloud, the lab has an API that powers servers off:",
        );
        self.screen.typed(">", "lockstep lab api &");
        self.lab.run_in_background(&["lab", "api"])?;
        self.typed("drbd0", block("crm-fencing")?)?;
        self.screen.narrate("And DRBD blocks writes without the peer until it is fenced:");
        self.both(block("r0-fencing")?)?;
        self.await_success("drbd0", "crm status | grep -q 'st-cloud.*Started'")?;
        self.typed("drbd0", "crm status | grep st-cloud")?;
        Ok(())
    }

    pub(super) fn lose_one(&mut self) -> anyhow::Result<Workloads> {
        self.screen.chapter("drbd1 loses its power, while both write and are read");
        self.typed("drbd0", &format!("echo {PAGE} > /clustered/index.html"))?;
        self.screen.typed("drbd0#", VISITOR);
        let mut visitor = Workload::start(self.lab, "drbd0", VISITOR)?;
        let mut writer = self.write_below("drbd0", OURS)?;
        let mut lost = self.write_below("drbd1", THEIRS)?;
        writer.wait_for_steady_state(self.lab, self.screen, FILES_MIN)?;
        lost.wait_for_steady_state(self.lab, self.screen, FILES_MIN)?;
        self.timeline.note("power of drbd1 cut, both in mid-write", "");
        let cut = Instant::now();
        self.host("lockstep lab fault power-cut drbd1")?;
        let lines = lost.acknowledged(THEIRS)?;

        self.screen.narrate(
            "Now drbd0 may not write: first the cluster waits three seconds for a heartbeat (`token: 3000`), then it\n\
             fences drbd1.",
        );
        let stood = writer.pause_at(self.lab, cut + Duration::from_millis(500), STATE_TIME_MAX)?;
        self.typed("drbd0", "journalctl --boot --output cat --no-pager --unit corosync | grep 'fenced'")?;
        let stood = stood.as_secs_f64();
        self.screen.passed(&format!(
            "drbd1 is fenced, and drbd0 writes again: its writes stood still for {stood:.1} s"
        ));
        self.timeline.note("drbd1 fenced, drbd0 writes on", format!("writes stood still for {stood:.1} s"));
        self.typed("drbd0", "lockstep proc drbd")?;
        self.screen.narrate("What drbd1 had acknowledged until then:");
        self.check_acknowledged(&lines)?;
        visitor.pause_at(self.lab, Instant::now(), STATE_TIME_MAX)?;
        let unserved = visitor.longest_pause(cut).as_secs_f64();
        self.screen.passed(&format!("drbd0's web server was never silent for more than {unserved:.1} s"));
        self.timeline.note("what drbd1 had acknowledged is there", format!("{0} of {0} files", lines.len()));
        Ok(Workloads { writer, visitor })
    }

    fn write_below(&self, server: &str, directory: &str) -> anyhow::Result<Workload> {
        let line = files_below(directory);
        self.screen.typed(&format!("{server}#"), &line);
        Workload::start(self.lab, server, &line)
    }

    pub(super) fn rejoin(&mut self, workloads: Workloads) -> anyhow::Result<()> {
        let Workloads { mut writer, visitor } = workloads;
        self.screen.chapter("drbd1 comes back");
        self.screen.narrate(
            "No commands are needed: drbd1 boots, rejoins the cluster and its DRBD peer, resyncs, and mounts\n\
             /clustered. That takes some seconds.",
        );
        let begun = Instant::now();
        self.timeline.note("drbd1 powered on again", "");
        self.host("lockstep lab fault power-on drbd1")?;
        self.await_success("drbd1", "mountpoint -q /clustered && curl -sf http://drbd1")?;
        let time = begun.elapsed().as_secs_f64();
        let page = self.typed("drbd1", "curl -s http://drbd1")?;
        ensure!(page.trim_end() == PAGE, "drbd1 serves something else");
        self.await_device("drbd0", "in sync with drbd1 again", |device| {
            is_in_sync(device) && device.roles == "Primary/Primary"
        })?;
        self.typed("drbd0", "lockstep proc drbd")?;
        let kib = self.resynced_kib()?;
        let all_kib = self.usable_bytes >> 10;
        self.screen.passed(&format!(
            "drbd1 serves again {time:.1} s after power-on; {kib} KiB of {all_kib} KiB were resynced"
        ));
        self.timeline.note(
            "drbd1 has it mounted, and serves",
            format!("{time:.1} s after power-on, {kib} KiB resynced"),
        );

        // Stop the workloads in drbd0.
        self.quiet("drbd0", "pkill -f '[u]random'; pkill -f '[w]hile sleep'")?;
        let stood = writer.longest_pause(begun).as_secs_f64();
        let files = writer.acknowledged(OURS)?;
        let pages = visitor.lines()?;
        let wrong = pages.iter().filter(|page| page.trim_end() != PAGE).count();
        ensure!(wrong == 0, "{wrong} of {} times drbd0's web server did not serve the page", pages.len());
        self.screen.passed(&format!(
            "drbd0 went on all the while: {} of {0} requests served, no write later than {stood:.1} s",
            pages.len()
        ));
        self.check_acknowledged(&files)?;
        Ok(())
    }

    /// Checks that both servers see the same files, and that fsck finds no errors.
    pub(super) fn compare_trees(&mut self) -> anyhow::Result<()> {
        self.screen.chapter("The same in both");
        let line = "cd /clustered && find . -type f -exec sha256sum {} + | sort | sha256sum";
        let trees = self.side_by_side([line, line])?;
        ensure!(trees[0] == trees[1], "drbd0 and drbd1 see different files");
        self.screen.passed("both see the same files with the same content");
        self.both("umount /clustered")?;
        self.typed("drbd0", "fsck.gfs2 -n /dev/drbd0")?;
        self.screen.passed("the file system is sound");
        Ok(())
    }
}
