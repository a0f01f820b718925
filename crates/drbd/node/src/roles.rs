//! The role that each command needs, and what lower roles do not see.

use control::{Access, Role};
use drbd_engine::admin::{Command, Response};

/// Who may give `command`.
pub fn access(command: &Command) -> Access {
    use Command::*;
    let role = match command {
        Status { .. } | Show { .. } | Follow { .. } => Role::View,
        Primary { force: false, .. }
        | Secondary { .. }
        | PauseSync { .. }
        | ResumeSync { .. }
        | Verify { .. } => Role::Operate,
        // These discard data or override fencing.
        Primary { force: true, .. }
        | Invalidate { .. }
        | InvalidateRemote { .. }
        | Outdate { .. }
        | NewCurrentUuid { .. }
        | Resize { .. }
        | SuspendIo { .. }
        | ResumeIo { .. }
        | GiveUp { .. }
        | Permit { .. } => Role::Admin,
        // These name paths and peers, or take away what only an administrator can bring back.
        NewResource { .. }
        | ResourceOptions { .. }
        | NewMinor { .. }
        | Attach { .. }
        | Detach { .. }
        | DiskOptions { .. }
        | Connect { .. }
        | NetOptions { .. }
        | Disconnect { .. }
        | DelMinor { .. }
        | DelResource { .. }
        | Down { .. }
        | Upgrade
        | Shutdown => Role::Admin,
    };
    Access { role, is_periodic: matches!(command, Permit { .. }) }
}

/// `response` as a client of `role` may see it.
pub fn redacted(mut response: Response, role: Role) -> Response {
    if let (Response::Configuration(resources), true) = (&mut response, role < Role::Admin) {
        let connections = resources.iter_mut().filter_map(|resource| resource.connection.as_mut());
        for secret in connections.map(|connection| &mut connection.options.shared_secret) {
            if !secret.as_bytes().is_empty() {
                *secret = "_hidden_".into();
            }
        }
    }
    response
}
