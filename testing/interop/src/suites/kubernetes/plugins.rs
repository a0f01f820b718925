//! Both plug-ins as services on a lab server, without Kubernetes, and a pool of one server.

use std::sync::Arc;

use fixtures::{Init, Server, Site};
use gluster_csi::messages::{
    CapacityRange, CreateSnapshotRequest, CreateSnapshotResponse, CreateVolumeRequest, CreateVolumeResponse,
    DeleteVolumeRequest, Empty, Enumerated, ExpandRequest, ExpandResponse, Map, MountVolume, PublishRequest,
    PublishedVolume, Snapshot, SnapshotReference, Volume, VolumeCapability, VolumeStats, mode,
};
use tonic::Status;

use super::client::Client;

pub const MIB: i64 = 1 << 20;

/// Prints the memory of the node plug-in and of the mounts' daemons in KiB, with shared pages divided among them.
pub const MEMORY: &str = r"for pid in $(pgrep -f 'lockstep (csi node|mount[.]glusterfs)'); do
        grep -s ^Pss: /proc/$pid/smaps_rollup || :
    done | awk '{ sum += $2 } END { print sum }'";

/// Whose servers the pool has.
#[derive(Clone, Copy)]
pub enum Pool {
    Lockstep,
    Original,
}

pub struct Plugins {
    controller: Client,
    node: Client,
    site: Arc<Site>,
    /// The server that runs both.
    host: &'static str,
    kind: Pool,
}

/// Starts a plug-in as a service, whose every process is killed when it stops.
fn start(server: Server<'_>, plugin: &str, pool: Pool) -> Client {
    let socket = format!("/run/{plugin}.sock");
    let own = match (plugin, pool) {
        ("node", _) => "--node-id node",
        (_, Pool::Lockstep) => "--snapshots",
        (_, Pool::Original) => "",
    };
    server.run(&format!(
        "systemd-run --quiet --collect --unit csi-{plugin} --property KillSignal=KILL \
         lockstep csi {plugin} --endpoint unix://{socket} --servers pool --pool dead=10.1.0.3 {own}"
    ));
    let client = Client::connect(server, &socket);
    client.call::<Empty, Empty>("Identity/Probe", Empty {}).unwrap();
    client
}

pub fn map(pairs: &[(&str, &str)]) -> Map {
    pairs.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
}

pub fn capability(mode: i32, mount: MountVolume) -> VolumeCapability {
    VolumeCapability { block: None, mount: Some(mount), access_mode: Some(Enumerated { value: mode }) }
}

fn shared() -> VolumeCapability {
    capability(mode::MULTI_NODE_MULTI_WRITER, MountVolume::default())
}

fn size(required_bytes: i64) -> Option<CapacityRange> {
    Some(CapacityRange { required_bytes, limit_bytes: 0 })
}

/// The request for a ReadWriteMany claim.
pub fn creation(volume: &str, name: &str, bytes: i64) -> CreateVolumeRequest {
    CreateVolumeRequest {
        name: name.to_owned(),
        capacity_range: size(bytes),
        volume_capabilities: vec![shared()],
        parameters: map(&[("volume", volume)]),
        ..CreateVolumeRequest::default()
    }
}

/// The request to mount a claim on /mnt/`target`.
pub fn publication(id: &str, target: &str) -> PublishRequest {
    let volume_id = id.to_owned();
    let target_path = format!("/mnt/{target}");
    PublishRequest { volume_id, target_path, volume_capability: Some(shared()), ..PublishRequest::default() }
}

fn published(target: &str) -> PublishedVolume {
    PublishedVolume { volume_id: "any".to_owned(), path: format!("/mnt/{target}") }
}

impl Plugins {
    /// The driver also has a pool `dead`, whose server refuses connections.
    pub fn start(pool: Pool) -> Self {
        Self::start_on(Self::boot(pool, &["pool", "node"]), "node", pool)
    }

    /// Like [`Self::start`], with a second pair of plug-ins on the server `rival`.
    pub fn start_two(pool: Pool) -> [Self; 2] {
        let site = Self::boot(pool, &["pool", "node", "rival"]);
        ["node", "rival"].map(|host| Self::start_on(Arc::clone(&site), host, pool))
    }

    fn boot(pool: Pool, names: &'static [&'static str]) -> Arc<Site> {
        let site = Site::boot_each("csi", names, |name| match (name, pool) {
            ("node" | "rival", _) => Init::Systemd,
            (_, Pool::Lockstep) => Init::Tiny,
            (_, Pool::Original) => Init::Originals,
        });
        site.server("pool").run("glusterd");
        Arc::new(site)
    }

    fn start_on(site: Arc<Site>, host: &'static str, pool: Pool) -> Self {
        let [controller, node] = ["controller", "node"].map(|plugin| start(site.server(host), plugin, pool));
        Self { controller, node, site, host, kind: pool }
    }

    pub fn pool(&self) -> Server<'_> {
        self.site.server("pool")
    }

    pub fn node(&self) -> Server<'_> {
        self.site.server(self.host)
    }

    /// Applies a fault such as `link-down` to the plug-ins' server.
    pub fn fault(&self, name: &str) {
        self.site.lab().fault(&[name, self.host]);
    }

    /// Starts a volume of a `kind` such as `replica 3`. `commands` follow `gluster volume`, with `@` for its name.
    pub fn add_volume(&self, name: &str, kind: &str, bricks: usize, commands: &[&str]) {
        let bricks: String =
            (0..bricks).map(|number| format!(" pool:/var/lib/lockstep/{name}-{number}")).collect();
        let create = format!("create @ {kind}{bricks} force");
        for command in [&create, "start @"].iter().chain(commands) {
            self.pool().run(&format!("gluster --mode=script volume {}", command.replace('@', name)));
        }
    }

    /// Puts the bricks of later volumes on a file system that has reflinks.
    pub fn use_reflinks(&self) {
        self.pool().run("truncate -s 8G /var/lib/disk; mkfs.xfs -q /var/lib/disk; mkdir -p /var/lib/lockstep; mount -o loop /var/lib/disk /var/lib/lockstep");
    }

    pub fn take_snapshot(&self, claim: &str, name: &str) -> Result<Snapshot, Status> {
        let request = CreateSnapshotRequest {
            source_volume_id: claim.to_owned(),
            name: name.to_owned(),
            ..CreateSnapshotRequest::default()
        };
        self.controller
            .call("Controller/CreateSnapshot", request)
            .map(|reply: CreateSnapshotResponse| reply.snapshot.unwrap())
    }

    pub fn delete_snapshot(&self, id: &str) -> Result<(), Status> {
        let request = SnapshotReference { snapshot_id: id.to_owned(), secrets: Map::new() };
        self.controller.call("Controller/DeleteSnapshot", request).map(|Empty {}| ())
    }

    /// Replaces both plug-ins, which may have been killed.
    pub fn restart(&mut self) {
        self.node().run("systemctl stop csi-controller csi-node 2> /dev/null || test $? = 5");
        [self.controller, self.node] =
            ["controller", "node"].map(|plugin| start(self.node(), plugin, self.kind));
    }

    pub fn create(&self, request: CreateVolumeRequest) -> Result<Volume, Status> {
        self.controller
            .call("Controller/CreateVolume", request)
            .map(|reply: CreateVolumeResponse| reply.volume.unwrap())
    }

    pub fn delete(&self, id: &str) -> Result<(), Status> {
        let request = DeleteVolumeRequest { volume_id: id.to_owned(), secrets: Map::new() };
        self.controller.call("Controller/DeleteVolume", request).map(|Empty {}| ())
    }

    pub fn expand(&self, id: &str, bytes: i64) -> Result<i64, Status> {
        let request =
            ExpandRequest { volume_id: id.to_owned(), capacity_range: size(bytes), secrets: Map::new() };
        self.controller
            .call("Controller/ControllerExpandVolume", request)
            .map(|it: ExpandResponse| it.capacity_bytes)
    }

    pub fn publish(&self, request: PublishRequest) -> Result<(), Status> {
        self.node.call("Node/NodePublishVolume", request).map(|Empty {}| ())
    }

    pub fn unpublish(&self, target: &str) -> Result<(), Status> {
        self.node.call("Node/NodeUnpublishVolume", published(target)).map(|Empty {}| ())
    }

    pub fn stats(&self, target: &str) -> Result<VolumeStats, Status> {
        self.node.call("Node/NodeGetVolumeStats", published(target))
    }

    /// Waits until the node has no mount, no daemon and no directory of either.
    pub fn await_clean_node(&self) {
        self.node().wait(
            "test -z \"$(grep glusterfs /proc/mounts; pgrep -af 'lockstep mount[.]glusterfs'; ls /var/lib/lockstep-csi/mounts)\"",
        );
    }
}
