//! A Kubernetes cluster of two nodes, with the driver installed for a pool of three servers.

use std::cell::Cell;
use std::path::PathBuf;

use fixtures::{Init, Server, Site};
use image_archive::REPOSITORY;
use tempfile::TempDir;

use super::programs;
use crate::qemu;

pub const NODES: [&str; 2] = ["node0", "node1"];
pub const POOL: [&str; 3] = ["alpha", "bravo", "charlie"];

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../helm/lockstep-csi");

const SIDECAR_IMAGES: &str = "--set controller.provisionerImage=localhost/csi-provisioner:1,controller.resizerImage=localhost/csi-resizer:1";

const LOGS: &str =
    "kubectl get pods,pvc -o wide | head -n 40; kubectl get events --sort-by lastTimestamp | tail -n 25
    kubectl logs -l scenario --prefix --tail 5; kubectl logs -l app.kubernetes.io/name=lockstep-csi --all-containers --prefix --tail 15";

pub struct Cluster {
    site: Site,
    has_sidecars: bool,
    /// The number of upgrades of the driver so far.
    upgrades: Cell<usize>,
    _images: TempDir,
}

impl Cluster {
    /// The pool has a volume `data` of three replicas with quota, which is mounted on alpha's /mnt. The server `secure`
    /// is idle. Without `sidecars`, the driver has no controller.
    pub fn start(sidecars: &[PathBuf]) -> Self {
        let programs = programs::install().unwrap();
        // Lab servers see the build directory, but have a /tmp of their own.
        let images = tempfile::tempdir_in(qemu::build_directory().unwrap()).unwrap();
        programs::write_images(images.path(), &programs, sidecars).unwrap();
        let names = &["control", "node0", "node1", "alpha", "bravo", "charlie", "secure"];
        let site =
            Site::boot_each(
                "kubernetes",
                names,
                |name| if name == "secure" { Init::Tiny } else { Init::Systemd },
            );
        let paths = format!("PROGRAMS='{}' IMAGES='{}'", programs.display(), images.path().display());
        let prepare = include_str!("files/prepare.sh");
        let cluster =
            Self { site, has_sidecars: !sidecars.is_empty(), upgrades: Cell::new(0), _images: images };
        cluster.control().run(&format!("{paths}\n{prepare}{}", include_str!("files/control.sh")));
        cluster.site.on(&NODES, &format!("{paths}\n{prepare}{}", include_str!("files/node.sh")));
        cluster.start_pool();
        cluster.control().wait(
            "kubectl get serviceaccount default; kubectl wait --for condition=Ready node/node0 node/node1",
        );
        cluster.install_driver();
        cluster
    }

    fn start_pool(&self) {
        POOL.iter().for_each(|name| self.server(name).add_disk("/dev/xvdb", 900));
        self.site.on(
            &POOL,
            "mkfs.xfs -q /dev/xvdb1; mkdir /bricks; echo '/dev/xvdb1 /bricks xfs defaults 0 0' >> /etc/fstab
            mount /bricks; systemctl enable --quiet --now glusterd",
        );
        self.server("alpha").run(
            "gluster peer probe bravo; gluster peer probe charlie
            gluster volume create data replica 3 {alpha,bravo,charlie}:/bricks/data
            gluster volume start data; gluster volume quota data enable; mount -t glusterfs alpha:/data /mnt",
        );
    }

    pub fn install_driver(&self) {
        self.install("lockstep", &format!("--set 'servers={{{}}}'", POOL.join(",")));
    }

    /// Installs the chart as `release`, for the volume `data`.
    pub fn install(&self, release: &str, options: &str) {
        let controller = match self.has_sidecars {
            true => format!("--set volume=data {SIDECAR_IMAGES}"),
            false => "--set controller.enabled=false".to_owned(),
        };
        let image = format!(
            "--set image.repository={REPOSITORY},image.architectures={{$(dpkg --print-architecture)}}"
        );
        self.control().run(&format!("helm install {release} {CHART} {image} {options} {controller}"));
        self.await_driver(release);
    }

    /// Upgrades the chart with other values.
    pub fn configure(&self, values: &str) {
        self.control().run(&format!("helm upgrade lockstep {CHART} --reuse-values --set {values}"));
        self.control().run("kubectl rollout status --timeout 60s deployment/lockstep-controller");
    }

    pub fn await_driver(&self, release: &str) {
        let counts = "{.status.observedGeneration} {.status.updatedNumberScheduled} {.status.numberReady}";
        let get = format!("kubectl get daemonset {release}-node -o");
        self.control().wait(&format!(
            "test \"$({get} 'jsonpath={counts}')\" = \"$({get} 'jsonpath={{.metadata.generation}}') 2 2\""
        ));
    }

    /// Upgrades the chart to an image with another program, and returns its tag.
    pub fn begin_upgrade(&self) -> &'static str {
        let tag = ["next", "last"][self.upgrades.replace(self.upgrades.get() + 1) % 2];
        // Pods that have been ready for less than `minReadySeconds` would all be replaced at once.
        self.control()
            .run("kubectl wait --for 'jsonpath={.status.numberAvailable}=2' daemonset/lockstep-node");
        self.control().run(&format!("helm upgrade lockstep {CHART} --reuse-values --set image.tag={tag}"));
        tag
    }

    /// Waits until the mounts of each node run the program of the image `tag`.
    pub fn await_upgrade(&self, tag: &str) {
        self.await_driver("lockstep");
        let programs = "for pid in $(pgrep -f 'mount[.]glusterfs --worker'); do tail -c 4 /proc/$pid/exe; echo; done | uniq";
        NODES.iter().for_each(|node| self.server(node).wait(&format!("test \"$({programs})\" = {tag}")));
    }

    pub const fn has_sidecars(&self) -> bool {
        self.has_sidecars
    }

    pub fn server(&self, name: &'static str) -> Server<'_> {
        self.site.server(name)
    }

    /// The server with kubectl and Helm.
    pub fn control(&self) -> Server<'_> {
        self.server("control")
    }

    /// Cuts a server's power without a word to its peers.
    pub fn cut_power(&self, name: &'static str) {
        self.site.lab().fault(&["link-down", name]);
        self.server(name).power_cut();
    }

    pub fn restore_power(&self, name: &'static str) {
        self.site.lab().fault(&["link-up", name]);
        self.server(name).power_on();
    }

    #[track_caller]
    pub fn apply(&self, objects: &[serde_json::Value]) {
        let file = tempfile::NamedTempFile::new().unwrap();
        serde_json::to_writer(
            &file,
            &serde_json::json!({"apiVersion": "v1", "kind": "List", "items": objects}),
        )
        .unwrap();
        self.control().upload(file.path(), "kubectl create --validate=false -f - > /dev/null");
    }

    #[track_caller]
    pub fn await_pods(&self, pods: &str) {
        let phases = format!("kubectl get --no-headers {pods}");
        self.control().wait(&format!(
            "{phases} | awk '$3 != \"Running\" && $3 != \"Error\" {{ waits = 1 }} END {{ exit waits }}'"
        ));
        self.control().run(&format!("kubectl wait --timeout 20s --for condition=Ready {pods}"));
    }

    /// Runs a script in a pod, asserts its exit status, and returns its output with its errors.
    #[track_caller]
    pub fn exec(&self, pod: &str, status: i32, script: &str) -> String {
        self.control()
            .expect(status, &format!("kubectl exec {pod} -- sh -ec '{}' 2>&1", script.replace('\'', r"'\''")))
    }

    /// Deletes the pods and claims of a scenario, and waits until the nodes have no mount and no daemon left.
    pub fn clean(&self) {
        self.control().run("kubectl delete --wait=false deployment,pod,pvc,pv -l scenario");
        self.control().wait("test -z \"$(kubectl get pod,pvc -l scenario -o name; kubectl get pv -o name)\"");
        let leftovers = "grep glusterfs /proc/mounts; pgrep -af 'lockstep mount[.]glusterfs'";
        NODES.iter().for_each(|node| self.server(node).wait(&format!("test -z \"$({leftovers})\"")));
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let _ =
                self.control().command(&format!("set +e; exec >&2; timeout 20 bash -c '{LOGS}'")).status();
        }
    }
}
