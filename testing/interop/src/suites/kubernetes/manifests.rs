//! The Kubernetes objects of the scenarios. All have the label `scenario`.

use serde_json::{Value, json};

pub const DRIVER: &str = "gluster.csi.lockstep";

fn object(kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "labels": {"scenario": name}}, "spec": spec})
}

/// A claim for the provisioner.
pub fn claim(name: &str, class: &str, size: &str) -> Value {
    let spec = json!({"accessModes": ["ReadWriteMany"], "storageClassName": class, "resources": {"requests": {"storage": size}}});
    object("PersistentVolumeClaim", name, spec)
}

/// The PersistentVolume of an existing directory, and its claim.
pub fn existing(name: &str, handle: &str) -> [Value; 2] {
    let volume = json!({
        "accessModes": ["ReadWriteMany"],
        "capacity": {"storage": "1Gi"},
        "claimRef": {"namespace": "default", "name": name},
        "csi": {"driver": DRIVER, "volumeHandle": handle},
    });
    let mut bound = claim(name, "", "1Gi");
    bound["spec"]["volumeName"] = name.into();
    [object("PersistentVolume", name, volume), bound]
}

/// A pod that runs `script` once, with each of `claims` on /NAME.
pub fn pod(name: &str, node: &str, claims: &[&str], script: &str) -> Value {
    let mounts = claims.iter().map(|claim| json!({"name": claim, "mountPath": format!("/{claim}")}));
    let volumes =
        claims.iter().map(|claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}}));
    let container = json!({
        "name": "main",
        "image": "localhost/busybox:1",
        "command": ["sh", "-ec", script],
        "volumeMounts": Vec::from_iter(mounts),
    });
    let spec = json!({
        "hostNetwork": true,
        "automountServiceAccountToken": false,
        "nodeSelector": {"kubernetes.io/hostname": node},
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
        "containers": [container],
        "volumes": Vec::from_iter(volumes),
    });
    object("Pod", name, spec)
}

pub fn idle_pod(name: &str, node: &str, claims: &[&str]) -> Value {
    pod(name, node, claims, "exec sleep 1d")
}

/// A pod that ends at its first failed call. It keeps a file open and locked, and appends the numbers from 1 to it, each
/// after it has created, renamed, read and listed another.
pub fn writer(name: &str, node: &str, claim: &str) -> Value {
    let script = format!(
        "cd /{claim}; exec 3>> {name}.log; flock -n 3; n=0
        while n=$((n + 1)); do
            echo $n > {name}.new; mv {name}.new {name}.now; read seen < {name}.now; test $seen = $n; ls > /dev/null
            echo $n >&3; sleep 0.05
        done"
    );
    pod(name, node, &[claim], &script)
}
