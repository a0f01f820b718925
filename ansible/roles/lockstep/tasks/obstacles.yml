# These tasks change nothing, and all hosts pass them before any goes on.
- name: Refuse a configuration that the role did not make
  lockstep_host:
    products: "{{ _lockstep_products }}"
    addresses: "{{ [lockstep_address, lockstep_client_address] if _lockstep_products else [] }}"
    files: >-
      {{ (_lockstep_mirror_files | map(attribute='path') | list if _lockstep_is_mirror else [])
         + ([_lockstep_nginx_file] if _lockstep_has_nginx else [])
         + (_lockstep_nfs_files | map(attribute='path') | list if _lockstep_has_nfs else [])
         + (_lockstep_smb_files | map(attribute='path') | reject('eq', '/etc/ctdb/nodes') | list if _lockstep_has_smb else []) }}
    marker: "{{ _lockstep_marker }}"
    has_package: "{{ lockstep_package != '' }}"
    has_tls: "{{ _lockstep_has_tls }}"
  register: _lockstep_host

- name: Refuse a mirror disk with other data
  lockstep_disk:
    path: "{{ lockstep_mirror_disk }}"
    file_system: "{{ lockstep_mirror_file_system }}"
    resource_file: "{{ _lockstep_resource_file }}"
    node: "{{ _lockstep_node.name }}"
  register: _lockstep_mirror_disk
  when: _lockstep_is_mirror

- name: Refuse a brick disk with other data
  lockstep_disk:
    path: "{{ lockstep_brick_disk }}"
    file_system: "{{ lockstep_brick_file_system }}"
    label: "{{ _lockstep_brick_label }}"
  register: _lockstep_brick_disk
  when: _lockstep_is_brick

- name: Refuse one disk for two purposes
  ansible.builtin.fail:
    msg: lockstep_mirror_disk and lockstep_brick_disk must be different disks.
  when: _lockstep_is_mirror and _lockstep_is_brick and _lockstep_mirror_disk.number == _lockstep_brick_disk.number

- name: Refuse a mount point that is in use
  lockstep_mount:
    path: "{{ item[0] }}"
    source: "{{ item[1] }}"
    file_system: "{{ item[2] }}"
    needs: "{{ item[3] | default([]) }}"
    alias: "{{ item[4] | default(omit) }}"
  loop: >-
    {{ ([[lockstep_mirror_mount, _lockstep_device, lockstep_mirror_file_system, _lockstep_mirror_needs]] if _lockstep_is_mirror else [])
       + ([[lockstep_brick_mount, _lockstep_brick_disk.source, lockstep_brick_file_system, [], 'UUID=' ~ _lockstep_brick_disk.uuid]]
          if _lockstep_is_brick else [])
       + ([[lockstep_volume_mount, _lockstep_volume_source, 'glusterfs', _lockstep_volume_needs]] if _lockstep_is_client else []) }}
  check_mode: true
  changed_when: false
