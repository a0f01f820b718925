//! The requests that an administrator's commands make to a simulated daemon.

use cluster_api::membership;
use cluster_manager_api::{Reply, Request, Status};

use super::{Workload, World};

/// Returns why the request was refused, if it was.
pub fn tell_membership(
    world: &mut World<impl Workload>,
    at: usize,
    request: membership::Request,
) -> Option<String> {
    let Some(membership::Reply::Refused(why)) =
        world.ask(at, |daemon| daemon.handle_membership_request(request))
    else {
        return None;
    };
    world.trace(|| format!("{at} refuses: {why}"));
    Some(why)
}

/// The same for the resource manager.
pub fn tell(world: &mut World<impl Workload>, at: usize, request: Request) -> Option<String> {
    let Some(Reply::Refused(why)) = world.ask(at, |daemon| daemon.handle_resource_request(request)) else {
        return None;
    };
    world.trace(|| format!("{at} refuses: {why}"));
    Some(why)
}

/// `None` if the daemon does not run, or has no status yet.
pub fn manager_status(world: &mut World<impl Workload>, at: usize) -> Option<Box<Status>> {
    match world.ask(at, |daemon| daemon.handle_resource_request(Request::Status))? {
        Reply::Status(status) => Some(status),
        Reply::Done | Reply::Refused(_) => None,
    }
}

/// `None` if the daemon does not run.
pub fn membership_status(world: &mut World<impl Workload>, at: usize) -> Option<membership::Status> {
    match world.ask(at, |daemon| daemon.handle_membership_request(membership::Request::Status))? {
        membership::Reply::Status(status) => Some(status),
        _ => None,
    }
}
