//! Background writers that record which of their writes were acknowledged.

use std::collections::BTreeSet;

use super::site::{Server, Site};

/// The path of the writer's script on a server.
pub const PROGRAM: &str = "/root/writer.py";

/// The file that receives the writers' errors.
pub const LOG: &str = "/root/writer.log";

/// How many new acknowledgements count as progress.
const PROGRESS: usize = 3;

/// Installs the writer's script on all servers.
pub fn install(site: &Site) {
    site.servers().for_each(|server| server.write(PROGRAM, include_str!("writer.py")));
    site.all(&format!("touch /root/acked {LOG}"));
}

/// Starts a writer in a mounted directory. Under systemd it runs as a service, so that a shutdown stops it.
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

/// Stops all of a server's writers and asserts that none has failed.
#[track_caller]
pub fn stop(server: Server<'_>) {
    server.run("pkill -x python3");
    server.wait("test $(pgrep -cf '[p]ython3 -S') = 0");
    assert_no_error(server);
}

/// Waits until a writer has had further writes acknowledged.
#[track_caller]
pub fn progresses(server: Server<'_>, directory: &str) {
    let wanted: usize = acknowledged(server, directory).len() + PROGRESS;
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

/// The names of the records that have been acknowledged in a directory so far.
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

    /// Asserts that `reader` finds every record in `directory`, both in a log and as a file.
    #[track_caller]
    pub fn assert_in(&self, reader: Server<'_>, directory: &str) {
        let found: String = reader.run(&format!("cd {directory}; cat log-*; cd records; grep -H '' *"));
        let found: BTreeSet<&str> = found.lines().collect();
        let is_lost =
            |name: &&String| !found.contains(name.as_str()) || !found.contains(&*format!("{name}:{name}"));
        let lost: Vec<&String> = self.0.iter().filter(is_lost).collect();
        assert!(lost.is_empty(), "acknowledged, but not in {}:{directory}: {lost:?}", reader.name());
    }
}
