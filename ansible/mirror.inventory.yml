# Part A of the tutorial: two servers share GFS2 on a mirrored disk.
lockstep_mirror:
  hosts:
    drbd0: {lockstep_address: 172.16.16.4, lockstep_mirror_disk: /dev/xvdb}
    drbd1: {lockstep_address: 172.16.16.3, lockstep_mirror_disk: /dev/xvdf}
  vars:
    # The lab's cloud. Keep a real password in a vault.
    lockstep_fence_agent: fence_openstack
    lockstep_fence_parameters:
      auth_url: http://127.0.0.1:5000/v3
      username: lab
      password: lab
lockstep_bricks:
lockstep_clients:
