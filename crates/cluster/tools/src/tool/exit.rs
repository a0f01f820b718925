//! Pacemaker's exit statuses, as `crm_error --exit --list` names them.

pub const ERROR: u8 = 1;
pub const UNIMPLEMENTED: u8 = 3;
pub const INSUFFICIENT_PRIVILEGES: u8 = 4;
pub const USAGE: u8 = 64;
pub const NO_INPUT: u8 = 66;
pub const NO_HOST: u8 = 68;
pub const CANNOT_CREATE: u8 = 73;
pub const CONFIG: u8 = 78;
pub const NOT_CONNECTED: u8 = 102;
pub const OLD: u8 = 103;
pub const NO_SUCH_OBJECT: u8 = 105;
pub const UNSAFE: u8 = 107;
pub const EXISTS: u8 = 108;
pub const MULTIPLE: u8 = 109;
pub const TIMEOUT: u8 = 124;

/// The `message` of a `<status>`. The statuses below 10 are also OCF's exit codes.
pub fn describe(status: u8) -> &'static str {
    match status {
        0 => "OK",
        2 => "Invalid parameter",
        UNIMPLEMENTED => "Unimplemented",
        INSUFFICIENT_PRIVILEGES => "Insufficient privileges",
        5 => "Not installed",
        6 => "Not configured",
        7 => "Not running",
        8 => "Promoted",
        9 => "Failed in promoted role",
        USAGE => "Incorrect usage",
        NO_INPUT => "Input file not available",
        CANNOT_CREATE => "Cannot create output file",
        CONFIG => "Invalid configuration",
        NOT_CONNECTED => "Not connected",
        OLD => "Update was older than existing configuration",
        NO_SUCH_OBJECT => "No such object",
        UNSAFE => "Operation not safe",
        EXISTS => "Requested item already exists",
        MULTIPLE => "Multiple items match request",
        TIMEOUT => "Timeout occurred",
        _ => "Error occurred",
    }
}
