//! Exit codes of resource agents (OCF Resource Agent API 1.1).

/// The action succeeded. For a monitor: the resource is active and not promoted.
pub const SUCCESS: i32 = 0;
pub const GENERIC: i32 = 1;
/// The parameters are not valid on this node.
pub const ARGS: i32 = 2;
pub const UNIMPLEMENTED: i32 = 3;
pub const PERM: i32 = 4;
/// The agent, or something that it needs, is not installed on this node.
pub const INSTALLED: i32 = 5;
/// The parameters are not valid on any node.
pub const CONFIGURED: i32 = 6;
pub const NOT_RUNNING: i32 = 7;
pub const RUNNING_PROMOTED: i32 = 8;
pub const FAILED_PROMOTED: i32 = 9;
/// Counts as [`SUCCESS`], but is shown as a failure.
pub const DEGRADED: i32 = 190;
/// Counts as [`RUNNING_PROMOTED`], but is shown as a failure.
pub const DEGRADED_PROMOTED: i32 = 191;
/// Pacemaker records this for an action that has not ended.
pub const UNKNOWN: i32 = 193;

/// The words that Pacemaker's tools print for an exit code.
pub fn describe(code: i32) -> &'static str {
    match code {
        SUCCESS => "ok",
        GENERIC => "error",
        ARGS => "invalid parameter",
        UNIMPLEMENTED => "unimplemented feature",
        PERM => "insufficient privileges",
        INSTALLED => "not installed",
        CONFIGURED => "not configured",
        NOT_RUNNING => "not running",
        RUNNING_PROMOTED => "promoted",
        FAILED_PROMOTED => "promoted (failed)",
        DEGRADED => "OCF_DEGRADED",
        DEGRADED_PROMOTED => "promoted (degraded)",
        _ => "unknown",
    }
}
