# Starts containerd and the kubelet, without a cloud provider. All pods use the node's network.
#
# Each container gets a cgroup, by which runc kills it, but no limits: a lab server may have no controllers.
install /dev/stdin /usr/local/bin/prepare-kubelet << 'END'
#!/bin/sh -e
# The kubelet wants to change these settings, which belong to the host, and to read the host's kernel log.
for setting in kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes \
    vm/overcommit_memory vm/panic_on_oom; do
    copy=/run/${setting##*/}
    test -e $copy || { cat /proc/sys/$setting > $copy; mount --bind $copy /proc/sys/$setting; }
done
ln -sf null /dev/kmsg
# The kubelet exits if it starts before containerd listens.
until ctr version > /dev/null 2>&1; do sleep 0.2; done
END
install -D /dev/stdin /etc/containerd/config.toml << END
version = 2
root = "/var/lib/lockstep/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.internal.v1.tracing"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/busybox:1"
disable_apparmor = true
disable_cgroup = true
restrict_oom_score_adj = true
END
install -D /dev/stdin /etc/cni/net.d/lab.conflist << END
{"cniVersion": "0.3.1", "name": "lab", "plugins": [{"type": "loopback"}]}
END
install -D /dev/stdin /etc/kubernetes/kubelet.yaml << END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupsPerQOS: false
enforceNodeAllocatable: []
evictionHard: {memory.available: 1Mi}
failSwapOn: false
featureGates: {CSIVolumeHealth: true, KubeletInUserNamespace: true}
imageGCHighThresholdPercent: 100
makeIPTablesUtilChains: false
resolvConf: ""
syncFrequency: 5s
volumeStatsAggPeriod: 5s
END
service containerd 'ip route replace 10.96.0.1 via 10.1.0.2'
until ctr version > /dev/null 2>&1; do sleep 0.2; done
for image in "$IMAGES"/*.oci; do
    ctr --namespace k8s.io images import "$image"
done
service kubelet prepare-kubelet --config /etc/kubernetes/kubelet.yaml --kubeconfig /root/.kube/config \
    --node-ip "$(getent hosts "$HOSTNAME" | cut -d ' ' -f 1)"
