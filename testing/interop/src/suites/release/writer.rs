//! Writers that know which of their writes were acknowledged.

use std::collections::BTreeSet;

use super::site::{Server, Site};

/// The program, in a server.
pub const PROGRAM: &str = "/root/writer.py";

/// Its errors.
pub const LOG: &str = "/root/writer.log";

/// So many more acknowledgements show that a writer works.
const PROGRESS: usize = 3;

/// Puts the program on all servers.
pub fn install(site: &Site) {
    site.servers().for_each(|server| server.write(PROGRAM, include_str!("writer.py")));
    site.all(&format!("touch /root/acked {LOG}"));
}

/// Starts one in a mounted directory. Under systemd it is a service, so that a shutdown ends it.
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

/// Ends all of a server's writers.
#[track_caller]
pub fn stop(server: Server<'_>) {
    server.run("pkill -x python3");
    server.wait("test $(pgrep -cf '[p]ython3 -S') = 0");
    assert_no_error(server);
}

/// Waits for further acknowledgements.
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

/// All records that these servers' writers have had acknowledged in a directory so far.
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

    /// Each is in a log and has its file, in this directory of this server.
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
