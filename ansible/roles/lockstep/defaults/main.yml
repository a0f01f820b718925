# docs/ansible.md describes each variable.
lockstep_package: ""
lockstep_package_is_signed: false
lockstep_address: ""
lockstep_tls_directory: ""
lockstep_firewalld: true

lockstep_mirror_disk: ""
lockstep_mirror_file_system: gfs2
lockstep_mirror_mount: /clustered
lockstep_mirror_resource: r0
lockstep_mirror_minor: 0
lockstep_mirror_port: 7788
lockstep_mirror_timeout_s: 600
lockstep_cluster_name: lockstep
lockstep_fence_agent: ""
lockstep_fence_parameters: {}

lockstep_brick_disk: ""
lockstep_brick_file_system: ext4
lockstep_brick_mount: /exports/glusterlv00
lockstep_client_address: "{{ lockstep_address }}"
lockstep_volume: webData
lockstep_volume_replicas: 2
lockstep_volume_options: {}
lockstep_volume_mount: /{{ lockstep_volume }}
lockstep_nginx_server_name: ""

lockstep_nfs_address: ""
lockstep_nfs_clients: []
lockstep_smb_addresses: []
lockstep_smb_realtime: true
