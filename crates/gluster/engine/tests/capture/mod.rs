//! The servers of the pool in `captures/gluster`. The tests of gluster-tools share this module.

use uuid::Uuid;

/// The brick path, which is the same on every server of the pool captured from GlusterFS.
pub const PATH: &str = "/exports/glusterlv00";

/// The UUIDs of the servers in the pool that was captured from GlusterFS as test data.
pub const SERVERS: [&str; 4] = [
    "930b91c0-d00f-4fa4-92ed-6db93b019045",
    "5fe3d3ac-a62d-4f38-8260-f59ee1066ac5",
    "2860aa2e-8807-4939-aa37-2f97b252e3a8",
    "3d9286cf-5839-4ace-ba64-444fcdc31ada",
];

pub fn id(text: &str) -> Uuid {
    Uuid::try_parse(text).expect("a valid UUID")
}

/// The host name of server `number` in the GlusterFS pool from which the test data was captured.
pub fn host(number: usize) -> String {
    format!("gluster-0{number}-servers")
}
