//! The tutorial's dual-primary setup: a cluster, GFS2, and two web servers on one directory tree.

use anyhow::ensure;

use crate::demo::story::Story;
use crate::demo::tutorial::block;

/// A shell script for the demo. It rewrites a web page on the shared GFS2 fifty times, and checks each time
/// that both web servers return the new version.
const CHANGES: &str = "for i in $(seq 50); do echo $i > /clustered/index.html; \
                       [ \"$(curl -s drbd0 drbd1 | xargs)\" = \"$i $i\" ] || echo \"$i is not served\"; done";

impl Story<'_> {
    pub(super) fn two_primaries(&mut self) -> anyhow::Result<()> {
        self.screen.chapter("Both are Primary");
        self.both(block("r0-dual")?)?;
        self.both("drbdadm adjust r0")?;
        self.both("drbdadm primary r0")?;
        self.await_device("drbd0", "Primary in both servers", |device| device.roles == "Primary/Primary")?;
        self.typed("drbd0", "lockstep proc drbd")?;
        self.timeline.note("both Primary", "");
        Ok(())
    }

    pub(super) fn cluster(&mut self) -> anyhow::Result<()> {
        self.screen.chapter("A cluster, to coordinate the two servers");
        self.both(block("hosts")?)?;
        self.both(block("cluster.conf")?)?;
        self.both(block("corosync.conf")?)?;
        self.screen.narrate(
            "Each node waits for the other, and for leases from before its start to expire (`token: 3000`):",
        );
        self.both("service cman start")?;
        self.both("service pacemaker start")?;
        self.screen.narrate("Enable everything at boot:");
        self.both("update-rc.d drbd enable && update-rc.d cman enable && update-rc.d pacemaker enable")?;
        self.typed("drbd0", block("crm")?)?;
        // Three clones: two for the DLM's daemons and one for the dummy fence device.
        self.await_success("drbd0", "test $(crm status | grep -c 'Started: . drbd0 drbd1 .') = 3")?;
        self.typed("drbd0", "crm status")?;
        self.timeline.note("a cluster of two, the lock manager runs", "");
        Ok(())
    }

    pub(super) fn file_system(&mut self) -> anyhow::Result<()> {
        self.screen.chapter("One GFS2, mounted in both");
        let line = "mkfs.gfs2 -t pacemaker:pcmk -p lock_dlm -j 2 /dev/drbd0";
        self.screen.typed("drbd0#", line);
        let (succeeded, printed) = self.lab.run_with(self.lab.ssh("drbd0", line), "y\n")?;
        self.screen.output(&printed.replace("[y/n]", "[y/n] y\n"));
        ensure!(succeeded, "`{line}` did not succeed");
        self.both("mkdir /clustered")?;
        self.both(block("fstab-clustered")?)?;
        self.both("mount /clustered")?;
        self.typed("drbd0", "echo here > /clustered/.woot")?;
        let seen = self.typed("drbd1", "cat /clustered/.woot")?;
        ensure!(seen == "here\n", "drbd1 does not see what drbd0 has written");
        self.timeline.note("GFS2 mounted in both", "");
        Ok(())
    }

    pub(super) fn web_servers(&mut self) -> anyhow::Result<()> {
        self.screen.chapter("Enjoy: both web servers have their webroot there");
        self.both("sed -i 's#root /var/www/html;#root /clustered;#' /etc/nginx/sites-available/default")?;
        self.both("service nginx start && update-rc.d nginx enable")?;
        self.screen.narrate("A page changes fifty times, and each time both are asked for it:");
        let missed = self.typed("drbd0", CHANGES)?;
        ensure!(missed.is_empty(), "a web server has served an old page");
        self.screen.passed("50 of 50 changes are served by both at once");
        self.timeline.note("nginx serves one tree in both", "50 of 50 changes at once");
        Ok(())
    }
}
