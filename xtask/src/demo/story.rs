//! The demo's scripts, chapter by chapter. Every command that is shown is the one that runs.

mod cluster;
mod fencing;
mod loss;
mod mirror;
mod web;

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};

use crate::demo::lab::Lab;
use crate::demo::proc_drbd::Device;
use crate::demo::screen::Screen;
use crate::demo::timeline::{Timeline, mib_per_s};
use crate::demo::tutorial::{LOG, SERVERS};

/// How long the demo waits for any expected state, such as a DRBD connection state. The full sync takes
/// longest.
const STATE_TIME_MAX: Duration = Duration::from_secs(90);

/// The interval at which the demo checks whether an expected state has been reached.
const POLL: Duration = Duration::from_millis(100);

/// Without a terminal, a progress line is printed every this many tenths of a percent.
const BAR_STEP_PERMILLE: u32 = 200;

/// The part of the tutorial that the demo shows.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Plot {
    Mirror,
    Gfs2,
    Gluster,
}

/// A running demo. Its methods fail on the first unexpected result.
pub struct Story<'a> {
    lab: &'a Lab,
    screen: &'a Screen,
    timeline: &'a mut Timeline,
    keep: bool,
    /// The size of the DRBD device: the partition less the meta-data.
    usable_bytes: u64,
}

impl<'a> Story<'a> {
    /// Creates a demo. With `keep`, the DRBD device is left up and mounted at the end.
    pub fn new(lab: &'a Lab, screen: &'a Screen, timeline: &'a mut Timeline, keep: bool) -> Self {
        Self { lab, screen, timeline, keep, usable_bytes: 0 }
    }

    /// Runs the demo that `plot` selects, from start to end.
    pub fn run(mut self, plot: Plot) -> anyhow::Result<()> {
        match plot {
            Plot::Mirror => self.single_primary(),
            Plot::Gfs2 => self.dual_primary(),
            Plot::Gluster => self.web_heads(),
        }
    }

    fn mirror(&mut self) -> anyhow::Result<()> {
        self.servers_and_volumes()?;
        self.partitions()?;
        self.resource()?;
        self.first_sync()
    }

    fn single_primary(&mut self) -> anyhow::Result<()> {
        self.mirror()?;
        self.files()?;
        self.swap_roles()?;
        let acknowledged = self.power_cut()?;
        self.take_over(&acknowledged)?;
        self.come_back()?;
        self.screen.chapter("Both disks, byte for byte");
        self.typed("drbd0", "umount /drbd && drbdadm secondary r0")?;
        self.compare_disks()?;
        if self.keep {
            let mount = "drbdadm primary r0 && mount /dev/drbd0 /drbd";
            self.bring_up_again(|story| story.typed("drbd0", mount).map(drop))?;
        }
        Ok(())
    }

    fn dual_primary(&mut self) -> anyhow::Result<()> {
        self.mirror()?;
        self.two_primaries()?;
        self.cluster()?;
        self.file_system()?;
        self.web_servers()?;
        self.fence_device()?;
        let workloads = self.lose_one()?;
        self.rejoin(workloads)?;
        self.compare_trees()?;
        self.screen.chapter("Both disks, byte for byte");
        self.both("drbdadm secondary r0")?;
        self.compare_disks()?;
        if self.keep {
            self.bring_up_again(|story| story.both("drbdadm primary r0 && mount /clustered"))?;
        }
        Ok(())
    }

    /// Shows and runs a command on the host. Its output is returned, and shown only on failure.
    fn host(&self, line: &str) -> anyhow::Result<String> {
        self.screen.typed(">", line);
        let words: Vec<&str> = line.split_whitespace().filter(|word| *word != "lockstep").collect();
        let (succeeded, output) = self.lab.run(self.lab.lockstep(&words))?;
        if !succeeded {
            self.screen.output(&output);
            bail!("`{line}` on the host did not succeed");
        }
        Ok(output)
    }

    /// Shows and runs a command in a server, and shows its output.
    fn typed(&self, server: &str, line: &str) -> anyhow::Result<String> {
        self.screen.typed(&format!("{server}#"), line);
        let output = self.quiet(server, line)?;
        self.screen.output(&output);
        Ok(output)
    }

    /// Shows and runs a command in both servers concurrently, because one may wait for the other.
    fn both(&self, line: &str) -> anyhow::Result<()> {
        self.side_by_side([line, line]).map(drop)
    }

    /// Prints and concurrently runs one command in each of the demo's two DRBD servers, and returns their
    /// outputs. Identical output is printed once.
    fn side_by_side(&self, lines: [&str; 2]) -> anyhow::Result<[String; 2]> {
        self.screen.typed("drbd0#", lines[0]);
        match lines[1].split_once('\n') {
            Some((first, _)) => self.screen.typed("drbd1#", &format!("{first}  (the same)")),
            None => self.screen.typed("drbd1#", lines[1]),
        }
        let lab = self.lab;
        let [first, second] = thread::scope(|scope| {
            let run = |index: usize| lab.run(lab.ssh(SERVERS[index].name, lines[index]));
            let second = scope.spawn(move || run(1));
            let first = run(0)?;
            let second = second.join().map_err(|_| anyhow!("the thread for drbd1's command panicked"))??;
            Ok::<_, anyhow::Error>([first, second])
        })?;
        self.screen.output(&first.1);
        if second.1 != first.1 {
            self.screen.output(&second.1);
        }
        ensure!(first.0 && second.0, "`{}` did not succeed in both servers", lines[0]);
        Ok([first.1, second.1])
    }

    /// Runs a command in a server, showing nothing unless it fails.
    fn quiet(&self, server: &str, line: &str) -> anyhow::Result<String> {
        let (succeeded, output) = self.lab.run(self.lab.ssh(server, line))?;
        if !succeeded {
            self.screen.output(&output);
            bail!("`{line}` in {server} did not succeed");
        }
        Ok(output)
    }

    /// Silently repeats a command in a server until it succeeds.
    fn await_success(&self, server: &str, line: &str) -> anyhow::Result<()> {
        let begun = Instant::now();
        loop {
            let (succeeded, output) = self.lab.run(self.lab.ssh(server, line))?;
            if succeeded {
                return Ok(());
            }
            if begun.elapsed() > STATE_TIME_MAX {
                self.screen.output(&output);
                bail!("`{line}` never succeeded in {server}");
            }
            thread::sleep(POLL);
        }
    }

    /// Waits until the server's DRBD device satisfies `is_wanted`, showing the progress of any resync.
    fn await_device(
        &self,
        server: &str,
        wanted: &str,
        is_wanted: impl Fn(&Device) -> bool,
    ) -> anyhow::Result<Device> {
        let begun = Instant::now();
        let mut shown_permille = 0;
        loop {
            let text = self.quiet(server, "lockstep proc drbd")?;
            let device = Device::parse(&text)
                .with_context(|| format!("`lockstep proc drbd` in {server} shows no device:\n{text}"))?;
            if is_wanted(&device) {
                return Ok(device);
            }
            if begun.elapsed() > STATE_TIME_MAX {
                self.screen.output(&text);
                bail!("{server} never became {wanted}");
            }
            self.draw_bar(&device, &mut shown_permille);
            thread::sleep(POLL);
        }
    }

    fn draw_bar(&self, device: &Device, shown_permille: &mut u32) {
        let Some(resync) = &device.resync else { return };
        let line = format!(
            "   {} {:5.1}%  finish {}  {:.1} MiB/s",
            resync.bar,
            f64::from(resync.permille) / 10.0,
            resync.finish,
            resync.kib_per_s as f64 / 1024.0
        );
        if self.screen.is_terminal() {
            self.screen.bar(&line);
        } else if resync.permille >= *shown_permille + BAR_STEP_PERMILLE {
            *shown_permille = resync.permille - resync.permille % BAR_STEP_PERMILLE;
            self.screen.output(&line);
        }
    }

    /// Takes the resource down and compares the data areas of both disks with direct I/O. Both nodes must be
    /// Secondary.
    fn compare_disks(&mut self) -> anyhow::Result<()> {
        self.both("drbdadm down r0")?;
        let [first, second] = SERVERS.map(|server| {
            let bytes = self.usable_bytes;
            let disk = server.partition;
            format!(
                "dd if={disk} bs=1M count={bytes} iflag=direct,count_bytes status=none | sha256sum | cut -c 1-64"
            )
        });
        self.screen.narrate(&format!("All {} MiB of each are read:", self.usable_bytes >> 20));
        let begun = Instant::now();
        let sums = self.side_by_side([&first, &second])?;
        ensure!(sums[0].trim_end().len() == 64, "`{first}` gave no checksum");
        ensure!(sums[0] == sums[1], "the disks of drbd0 and drbd1 differ");
        self.screen.passed(&format!("both disks are equal in all {} bytes", self.usable_bytes));
        self.timeline.note("both disks equal", mib_per_s(2 * self.usable_bytes, begun.elapsed()));
        Ok(())
    }

    /// Brings the demo's DRBD resource up again and calls `mount` to mount it, so that a user who passed
    /// `--keep` finds it running.
    fn bring_up_again(&self, mount: impl FnOnce(&Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.screen.chapter("Up again, for you to look around");
        self.both("drbdadm up r0")?;
        self.await_device("drbd0", "connected and in sync", is_in_sync)?;
        mount(self)?;
        self.typed("drbd0", &format!("drbdadm status; {LOG} | tail -n 3"))?;
        Ok(())
    }
}

fn is_in_sync(device: &Device) -> bool {
    device.connection == "Connected" && device.disks == "UpToDate/UpToDate"
}
