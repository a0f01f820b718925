# Three servers hold a volume, and two of them share it as //10.0.0.9/share and //10.0.0.10/share.
lockstep_bricks:
  hosts:
    alpha: {lockstep_address: 10.0.0.2}
    bravo: {lockstep_address: 10.0.0.3}
    charlie: {lockstep_address: 10.0.0.4}
  vars:
    lockstep_brick_disk: /dev/xvdb
    lockstep_volume: data
    lockstep_volume_replicas: 3
    lockstep_volume_options: {network.ping-timeout: "10"}
lockstep_clients:
  hosts:
    alpha:
    bravo:
  vars:
    lockstep_smb_addresses: [10.0.0.9/24, 10.0.0.10/24]
lockstep_mirror:
