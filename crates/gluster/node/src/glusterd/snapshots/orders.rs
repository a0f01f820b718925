//! Takes and deletes snapshots for clients that may write to the whole volume as root, one order at a time.

use std::collections::VecDeque;
use std::sync::Arc;

use anyhow::{Context, ensure};
use gluster_api::snapshot::{AUTO_DELETE, Limits, SnapshotCommand, is_enabled};
use gluster_api::{Volume, VolumeState};
use gluster_conf::options;
use gluster_engine::pool::Pool;
use gluster_format::snapshot_order::{NAME_PREFIX, OPTION, Order, OrderReply, PERMITS, permit, state};
use threads::Mutex;

use super::admin::SnapshotAdmin;
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::volfiles::Volfiles;

const NAME_BYTES_MAX: usize = 128;

/// How many failures wait for their clients' next calls.
const FAILURES_MAX: usize = 64;

#[derive(Clone, Debug, Eq, PartialEq)]
struct Wish {
    volume: String,
    name: String,
    is_wanted: bool,
}

#[derive(Default)]
struct Desk {
    running: Option<Wish>,
    failures: VecDeque<(Wish, String)>,
}

pub struct SnapshotOrders {
    local: Arc<LocalServer>,
    volfiles: Arc<Volfiles>,
    admin: Arc<SnapshotAdmin>,
    desk: Mutex<Desk>,
}

fn reply(state: u32, message: impl Into<String>) -> OrderReply<'static> {
    OrderReply { state, message: message.into().into_bytes().into(), created_s: 0 }
}

impl Wish {
    /// The reply, unless there is work to do.
    fn answer(&self, pool: &Pool) -> Option<OrderReply<'static>> {
        let Self { volume, name, is_wanted } = self;
        let Some((stem, _)) =
            name.rsplit_once('-').filter(|(stem, _)| stem.starts_with(NAME_PREFIX) && !name.contains('/'))
        else {
            return Some(reply(state::REFUSED, format!("snapshot {name} was not taken for a client")));
        };
        let relative =
            pool.snapshots.iter().find(|it| it.name.rsplit_once('-').is_some_and(|(other, _)| other == stem));
        let own = relative.filter(|it| it.name == *name && it.origin == *volume);
        match (own, relative) {
            (None, _) if !is_wanted => return Some(reply(state::DONE, "")),
            (None, Some(other)) => {
                return Some(reply(
                    state::NAME_IN_USE,
                    format!("snapshot {} has another source", other.name),
                ));
            }
            (Some(own), _) if *is_wanted && own.volume.state == VolumeState::Started => {
                return Some(OrderReply {
                    created_s: own.created_s.cast_unsigned(),
                    ..reply(state::DONE, "")
                });
            }
            _ => {}
        }
        let is_open = |it: &&Volume| {
            it.options.iter().any(|(key, value)| key == OPTION && options::boolean(value) == Some(true))
        };
        let Some(origin) = pool.volume(volume).ok().filter(is_open) else {
            return Some(reply(
                state::REFUSED,
                format!("run `gluster volume set {volume} {OPTION} on` on a server"),
            ));
        };
        // An order must not push out an older snapshot.
        let limits = Limits::of(&pool.options, Some(origin));
        let limit = if is_enabled(&pool.options, AUTO_DELETE) { limits.soft() } else { limits.hard() };
        (own.is_none() && pool.counted_snapshots_of(volume).count() as u64 >= limit).then(|| {
            reply(state::AT_LIMIT, format!("the volume {volume} has reached its limit of {limit} snapshots"))
        })
    }
}

impl SnapshotOrders {
    pub fn new(local: Arc<LocalServer>, volfiles: Arc<Volfiles>, admin: Arc<SnapshotAdmin>) -> Self {
        Self { local, volfiles, admin, desk: Mutex::default() }
    }

    /// Does not block.
    pub fn handle(self: &Arc<Self>, order: &Order<'_>) -> OrderReply<'static> {
        if order.name.len() > NAME_BYTES_MAX || order.volume.len() > usize::from(u8::MAX) {
            return reply(state::REFUSED, "a name is too long");
        }
        let [volume, name] =
            [&order.volume, &order.name].map(|text| String::from_utf8_lossy(text).into_owned());
        let wish = Wish { volume, name, is_wanted: order.is_wanted != 0 };
        let mut desk = self.desk.lock();
        let failed = desk.failures.iter().position(|(other, _)| *other == wish);
        if let Some((_, why)) = failed.and_then(|at| desk.failures.remove(at)) {
            return reply(state::FAILED, why);
        }
        if let Some(answer) = wish.answer(&self.local.pool())
            && desk.running.as_ref().is_none_or(|it| it.name != wish.name)
        {
            return answer;
        }
        if desk.running.is_none() {
            let orders = Arc::clone(self);
            let job = wish.clone();
            if let Err(error) = threads::spawn_named("snapshot-order", move || orders.work(job)) {
                return reply(state::FAILED, error.to_string());
            }
            desk.running = Some(wish);
        }
        reply(state::PENDING, "")
    }

    fn work(&self, wish: Wish) {
        let outcome = self.check_permit(&wish).and_then(|()| self.carry_out(&wish));
        let mut desk = self.desk.lock();
        desk.running = None;
        if let Err(error) = outcome {
            desk.failures.truncate(FAILURES_MAX - 1);
            desk.failures.push_front((wish, format!("{error:#}")));
        }
    }

    fn check_permit(&self, wish: &Wish) -> anyhow::Result<()> {
        let volfile = self
            .volfiles
            .client_volfile(&self.local.pool(), &wish.volume, true)
            .context("the volume is gone")?;
        let mut directory = gluster_connections::directories::root_of(&wish.volume, &volfile)?;
        for name in [PERMITS, permit(&wish.name, wish.is_wanted).as_bytes()] {
            directory = directory.child(name)?.context("the volume has no permit for this order")?;
            ensure!(
                directory.owner()? == 0,
                "root does not own the permit: the volume must not squash the client"
            );
        }
        Ok(())
    }

    fn carry_out(&self, wish: &Wish) -> anyhow::Result<()> {
        let pool = self.local.pool();
        let name = wish.name.clone();
        if wish.is_wanted && pool.snapshot(&name).is_err() {
            self.admin.create(&pool, &name, &wish.volume, false, Some("For a claim in Kubernetes".into()))?;
        }
        let command = if wish.is_wanted {
            SnapshotCommand::Activate { name, force: true }
        } else {
            SnapshotCommand::Delete { name }
        };
        Ok(self.admin.execute(command).map(drop)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clients_snapshots_of_a_volume_that_allows_it_are_worked_on() {
        let answer = |name: &str, is_wanted| {
            Wish { volume: "v".into(), name: name.into(), is_wanted }
                .answer(&Pool::default())
                .map(|it| it.state)
        };
        for name in ["nightly", "scheduled-v", "csi-a", "csi-a/b-c"] {
            assert_eq!([answer(name, true), answer(name, false)], [Some(state::REFUSED); 2], "{name}");
        }
        assert_eq!(
            [answer("csi-a-b", true), answer("csi-a-b", false)],
            [Some(state::REFUSED), Some(state::DONE)]
        );
    }
}
