# Two servers share GFS2 on a mirrored disk, and one of them at a time exports it as 10.0.0.9:/.
lockstep_mirror:
  hosts:
    alpha: {lockstep_address: 10.0.0.2}
    bravo: {lockstep_address: 10.0.0.3}
  vars:
    lockstep_mirror_disk: /dev/xvdb
    lockstep_nfs_address: 10.0.0.9/24
    lockstep_nfs_clients: [10.0.0.0/24]
    # The lab's cloud. Keep a real password in a vault.
    lockstep_fence_agent: fence_openstack
    lockstep_fence_parameters:
      auth_url: http://127.0.0.1:5000/v3
      username: lab
      password: lab
lockstep_bricks:
lockstep_clients:
