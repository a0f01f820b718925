# The first line of each file that the role may overwrite.
_lockstep_marker: "# Written by the Ansible role lockstep."
_lockstep_brick_label: lockstep-brk

_lockstep_mirrors: "{{ groups.lockstep_mirror | default([]) }}"
_lockstep_bricks: "{{ groups.lockstep_bricks | default([]) }}"
_lockstep_clients: "{{ groups.lockstep_clients | default([]) }}"
_lockstep_volume_hosts: "{{ (_lockstep_bricks + _lockstep_clients) | unique }}"
_lockstep_is_mirror: "{{ inventory_hostname in _lockstep_mirrors }}"
_lockstep_is_brick: "{{ inventory_hostname in _lockstep_bricks }}"
_lockstep_is_client: "{{ inventory_hostname in _lockstep_clients }}"
_lockstep_is_shared: "{{ _lockstep_is_mirror and lockstep_mirror_file_system == 'gfs2' }}"
_lockstep_has_tls: "{{ lockstep_tls_directory != '' }}"
_lockstep_products: >-
  {{ (['drbd'] if _lockstep_is_mirror else [])
     + (['gfs2', 'cluster'] if _lockstep_is_shared else [])
     + (['gluster'] if inventory_hostname in _lockstep_volume_hosts else []) }}

_lockstep_mirror_nodes: "{{ _lockstep_mirrors | map('extract', hostvars, '_lockstep_node') | list }}"
_lockstep_brick_nodes: "{{ _lockstep_bricks | map('extract', hostvars, '_lockstep_node') | list }}"
_lockstep_volume_nodes: "{{ _lockstep_volume_hosts | map('extract', hostvars, '_lockstep_node') | list }}"
_lockstep_volume_addresses: >-
  {{ (_lockstep_volume_nodes | map(attribute='address') | list
      + _lockstep_volume_nodes | map(attribute='client_address') | list) | unique }}

_lockstep_device: /dev/drbd{{ lockstep_mirror_minor }}
_lockstep_resource_file: /etc/drbd.d/{{ lockstep_mirror_resource }}.res
_lockstep_mirror_files: >-
  {{ [{'template': 'resource.res.j2', 'path': _lockstep_resource_file, 'mode': '0600'}]
     + ([{'template': 'corosync.conf.j2', 'path': '/etc/corosync/corosync.conf', 'mode': '0644'}]
        if _lockstep_is_shared else []) }}
_lockstep_nginx_file: /etc/nginx/conf.d/lockstep.conf
_lockstep_has_nginx: "{{ _lockstep_is_client and lockstep_nginx_server_name != '' }}"
_lockstep_volume_source: "{{ _lockstep_brick_nodes[0].pool_name }}:/{{ lockstep_volume }}"

_lockstep_has_nfs: "{{ lockstep_nfs_address != '' }}"
_lockstep_has_smb: "{{ lockstep_smb_addresses | length > 0 }}"
_lockstep_export_hosts: "{{ _lockstep_mirrors if _lockstep_is_mirror else _lockstep_clients }}"
_lockstep_export_nodes: "{{ _lockstep_export_hosts | map('extract', hostvars, '_lockstep_node') | list }}"
_lockstep_export_mount: "{{ lockstep_mirror_mount if _lockstep_is_mirror else lockstep_volume_mount }}"
_lockstep_mirror_needs: "{{ ['localflocks', 'dirsync'] if _lockstep_has_nfs else [] }}"
_lockstep_volume_needs: "{{ ['acl'] if _lockstep_has_smb else [] }}"
_lockstep_nfs_files:
  - {template: ganesha.conf.j2, path: /etc/ganesha/ganesha.conf}
  - {template: needs_mount.conf.j2, path: /etc/systemd/system/nfs-ganesha.service.d/lockstep.conf}
  - {template: nfs.crm.j2, path: /etc/corosync/nfs.crm}
_lockstep_smb_files:
  - {template: smb.conf.j2, path: /etc/samba/smb.conf}
  - {template: ctdb.conf.j2, path: /etc/ctdb/ctdb.conf}
  - {template: ctdb_addresses.j2, path: /etc/ctdb/public_addresses}
  - {template: ctdb_nodes.j2, path: /etc/ctdb/nodes}
  - {template: needs_mount.conf.j2, path: /etc/systemd/system/ctdb.service.d/lockstep.conf}
