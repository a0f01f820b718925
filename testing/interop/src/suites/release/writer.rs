//! Background writers that record which of their writes were acknowledged.

use std::collections::BTreeSet;

use crate::site::{Server, Site};

/// The path on a lab server of the test script that keeps writing records and notes which were acknowledged.
pub const PROGRAM: &str = "/root/writer.py";

/// The file on a lab server that receives the errors of the test's background writers.
pub const LOG: &str = "/root/writer.log";

/// How many further acknowledged writes show that a background writer is making progress.
const PROGRESS: usize = 3;

/// Installs the script of the test's background writer on all lab servers.
pub fn install(site: &Site) {
    site.servers().for_each(|server| server.write(PROGRAM, include_str!("writer.py")));
    site.all(&format!("touch /root/acked {LOG}"));
}

/// Starts a background test process that keeps writing records to a mounted directory. Under systemd it runs
/// as a service, so that a shutdown stops it.
#[track_caller]
pub fn start(server: Server<'_>, directory: &str) {
    server.run(&format!(
        "mountpoint {directory}
        if test -d /run/systemd/system; then
            systemd-run --property StandardError=append:{LOG} python3 -S {PROGRAM} {directory}
        else
            setsid python3 -S {PROGRAM} {directory} < /dev/null >> {LOG} 2>&1 &
        fi"
    ));
    progresses(server, directory);
}

/// Stops all background writers on a lab server and asserts that none has failed.
#[track_caller]
pub fn stop(server: Server<'_>) {
    server.run("pkill -x python3");
    server.wait("test $(pgrep -cf '[p]ython3 -S') = 0");
    assert_no_error(server);
}

/// Waits until the background writer on this lab server has had further writes to `directory` acknowledged.
#[track_caller]
pub fn progresses(server: Server<'_>, directory: &str) {
    let wanted = acknowledged(server, directory).len() + PROGRESS;
    server.wait(&format!("test -s {LOG} || test $(grep -c '^{directory} ' /root/acked) -ge {wanted}"));
    assert_no_error(server);
}

#[track_caller]
fn assert_no_error(server: Server<'_>) {
    assert_eq!(server.run(&format!("cat {LOG}")), "", "a writer on {} has failed", server.name());
}

fn acknowledged(server: Server<'_>, directory: &str) -> Vec<String> {
    server.run(&format!("sed -n 's|^{directory} ||p' /root/acked")).lines().map(str::to_owned).collect()
}

/// The names of the test records whose writes to a directory have been acknowledged to the background writers
/// so far.
pub struct Acknowledged(Vec<String>);

impl Acknowledged {
    #[track_caller]
    pub fn of(writers: &[Server<'_>], directory: &str) -> Self {
        writers.iter().for_each(|server| assert_no_error(*server));
        let records: Vec<String> =
            writers.iter().flat_map(|server| acknowledged(*server, directory)).collect();
        assert!(records.len() >= PROGRESS, "only {} records were written to {directory}", records.len());
        Self(records)
    }

    /// Asserts that the lab server `reader` finds every acknowledged test record in `directory`, both as a
    /// line in a log and as a file.
    #[track_caller]
    pub fn assert_in(&self, reader: Server<'_>, directory: &str) {
        let found = reader.run(&format!("cd {directory}; cat log-*; cd records; grep -H '' *"));
        let found: BTreeSet<&str> = found.lines().collect();
        let is_lost =
            |name: &&String| !found.contains(name.as_str()) || !found.contains(&*format!("{name}:{name}"));
        let lost: Vec<&String> = self.0.iter().filter(is_lost).collect();
        assert!(lost.is_empty(), "acknowledged, but not in {}:{directory}: {lost:?}", reader.name());
    }
}
