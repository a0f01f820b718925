//! Access control on the control socket: the role that each command requires, and the secrets hidden from
//! lower roles.

use control::{Access, Role};
use drbd_api::admin::{Command, Response};

/// The lowest role that may run `command`.
pub fn required_access(command: &Command) -> Access {
    use Command::*;
    let role = match command {
        Check { command } => required_access(command).role,
        Status { .. } | Show { .. } | Follow { .. } | CheckUpgrade => Role::View,
        Primary { force: false, .. }
        | Secondary { .. }
        | SecondaryAll { .. }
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
        // These specify paths and peers, or remove what only an administrator can restore.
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

/// Hides the shared secrets in `response` from clients below the admin role.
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
