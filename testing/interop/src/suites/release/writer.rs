//! The writers of the scenarios. Each server has its own records in a mounted directory.

use checked_writer::Reports;
use fixtures::writer::{self, Records};
use fixtures::{Server, Site};

pub fn install(site: &Site) {
    site.servers().for_each(writer::install);
}

fn records(server: Server<'_>, directory: &str) -> Records {
    Records::with_files(format!("{directory}/log-{}", server.name()))
}

#[track_caller]
pub fn start(server: Server<'_>, directory: &str) {
    server.run(&format!("mountpoint {directory}"));
    records(server, directory).start(server);
}

#[track_caller]
pub fn stop(server: Server<'_>, directory: &str) {
    records(server, directory).stop(server);
}

#[track_caller]
pub fn progresses(server: Server<'_>, directory: &str) {
    records(server, directory).progress(server);
}

/// What has been acknowledged to the writers of some servers so far.
pub struct Acknowledged<'a>(Vec<(Server<'a>, Reports)>);

impl<'a> Acknowledged<'a> {
    #[track_caller]
    pub fn of(writers: &[Server<'a>], directory: &str) -> Self {
        Self(writers.iter().map(|&server| (server, records(server, directory).reports(&[server]))).collect())
    }

    /// Asserts that `reader` finds every acknowledged record in `directory`, which may be a brick.
    #[track_caller]
    pub fn assert_in(&self, reader: Server<'_>, directory: &str) {
        for (server, reports) in &self.0 {
            records(*server, directory).assert_synced(reports, reader);
        }
    }
}
