- name: Configure NFS-Ganesha
  ansible.builtin.include_tasks: export_server.yml
  vars:
    _lockstep_server_files: "{{ _lockstep_nfs_files }}"
    _lockstep_server_packages: [nfs-ganesha, nfs-ganesha-vfs, resource-agents]
    _lockstep_server_unit: nfs-ganesha
    _lockstep_managed_units: [nfs-ganesha]

- name: Create the exported directory
  ansible.builtin.command:
    cmd: mkdir --mode=755 {{ lockstep_mirror_mount }}/export
    creates: "{{ lockstep_mirror_mount }}/export"
  when: inventory_hostname == _lockstep_mirrors[0]

- name: Hand the server and its address to the cluster
  ansible.builtin.shell: |
    set -e
    before=$(/usr/bin/lockstep crm configure show)
    /usr/bin/lockstep crm --wait configure load update /etc/corosync/nfs.crm
    [ "$(/usr/bin/lockstep crm configure show)" = "$before" ] || echo loaded
  register: _lockstep_nfs_resources
  changed_when: "'loaded' in _lockstep_nfs_resources.stdout_lines"
  when: inventory_hostname == _lockstep_mirrors[0]

- name: Wait until the address is up
  ansible.builtin.command: /usr/bin/lockstep crm_resource --locate --resource nfs-address
  register: _lockstep_nfs_node
  changed_when: false
  until: "'is running on' in _lockstep_nfs_node.stdout"
  retries: 120
  delay: 1
