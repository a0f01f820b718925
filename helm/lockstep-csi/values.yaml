# Servers of the pool, by names or addresses that the nodes can reach. Required.
servers: []
# The volume in which the StorageClass creates its claims. Required for the StorageClass.
volume: ""
# Other pools, such as `archive: [delta, echo]`. A StorageClass selects one with the parameter `pool`.
pools: {}

# PersistentVolumes store this name, so it cannot change later.
driverName: gluster.csi.lockstep

image:
  # Where you have pushed the image, or localhost/lockstep if you have imported it on every node. Required.
  repository: ""
  # The plug-ins run only on nodes that the image was built for. A packaged chart names the architecture of its image.
  architectures: [amd64]
  # The chart's appVersion by default.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

storageClass:
  create: true
  name: lockstep
  default: false
  reclaimPolicy: Delete
  mountOptions: []
  # pool, directory, mode and quota.
  parameters: {}

snapshots:
  # It needs Lockstep's servers, `user.csi-snapshots on` on the volume, and the cluster's snapshot controller with its CRDs.
  enabled: false
  className: lockstep
  deletionPolicy: Delete
  snapshotterImage: registry.k8s.io/sig-storage/csi-snapshotter:v8.4.0

tls:
  # A Secret in this namespace, with tls.crt, tls.key and ca.crt.
  secretName: ""
  # Whether the servers have /var/lib/glusterd/secure-access. It applies only with a Secret.
  management: true

controller:
  # Without the controller there is no StorageClass, and only existing directories can be claimed.
  enabled: true
  # Each needs a node of its own.
  replicas: 1
  provisionerImage: registry.k8s.io/sig-storage/csi-provisioner:v6.3.0
  resizerImage: registry.k8s.io/sig-storage/csi-resizer:v2.2.1
  resources:
    requests: {cpu: 10m, memory: 32Mi}
  nodeSelector: {}
  tolerations: []

node:
  kubeletDirectory: /var/lib/kubelet
  # The mounts and their program. The driver's name is appended. It cannot change while claims are mounted.
  stateDirectory: /var/lib/lockstep-csi
  # The mounts' daemons run outside the pod, and do not count.
  resources:
    requests: {cpu: 10m, memory: 32Mi}
  nodeSelector: {}
  tolerations:
    - operator: Exists
