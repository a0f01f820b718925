//! The servers of `captures/gluster`: gluster-tools' tests have them, too.

use uuid::Uuid;

/// Where each has its brick.
pub const PATH: &str = "/exports/glusterlv00";

/// Their identifiers.
pub const SERVERS: [&str; 4] = [
    "930b91c0-d00f-4fa4-92ed-6db93b019045",
    "5fe3d3ac-a62d-4f38-8260-f59ee1066ac5",
    "2860aa2e-8807-4939-aa37-2f97b252e3a8",
    "3d9286cf-5839-4ace-ba64-444fcdc31ada",
];

/// An identifier from its text.
pub fn id(text: &str) -> Uuid {
    Uuid::try_parse(text).expect("an identifier")
}

/// What a server is called.
pub fn host(number: usize) -> String {
    format!("gluster-0{number}-servers")
}
