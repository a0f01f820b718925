- name: Read the mount's options
  ansible.builtin.command: findmnt --fstab --mountpoint {{ _lockstep_export_mount }} --noheadings --output OPTIONS
  register: _lockstep_export_options
  changed_when: false

- name: Refuse locks that hold on one host only
  ansible.builtin.fail:
    msg: CTDB needs shared locks. Remove localflocks from /etc/fstab, and mount {{ _lockstep_export_mount }} again.
  when: "'localflocks' in _lockstep_export_options.stdout"

- name: Find the interfaces of the share's addresses
  ansible.builtin.command: ip -oneline address show to {{ item }}
  loop: "{{ lockstep_smb_addresses }}"
  register: _lockstep_smb_interfaces
  changed_when: false

- name: Refuse an address on no network of this host
  ansible.builtin.fail:
    msg: This host has no address on the network of {{ item.item }}. Correct lockstep_smb_addresses.
  loop: "{{ _lockstep_smb_interfaces.results | selectattr('stdout', 'eq', '') }}"

- name: Configure Samba and CTDB
  ansible.builtin.include_tasks: export_server.yml
  vars:
    _lockstep_server_files: "{{ _lockstep_smb_files }}"
    _lockstep_server_packages: "{{ ['samba', 'ctdb', 'ethtool'] + (['samba-vfs-modules'] if ansible_facts.pkg_mgr == 'apt' else []) }}"
    _lockstep_server_unit: ctdb
    _lockstep_managed_units: "{{ ['smbd', 'nmbd'] if ansible_facts.pkg_mgr == 'apt' else ['smb', 'nmb'] }}"

- name: Create the shared directory
  ansible.builtin.command:
    cmd: mkdir --mode=755 {{ _lockstep_export_mount }}/share
    creates: "{{ _lockstep_export_mount }}/share"
  when: inventory_hostname == _lockstep_export_hosts[0]

- name: Have CTDB start Samba
  ansible.builtin.command:
    cmd: ctdb event script enable legacy 50.samba
    creates: /etc/ctdb/events/legacy/50.samba.script

- name: Start CTDB
  ansible.builtin.systemd:
    name: ctdb
    enabled: true
    state: started

- name: Wait until all of CTDB's nodes are healthy
  ansible.builtin.command: ctdb nodestatus all
  register: _lockstep_ctdb
  changed_when: false
  until: _lockstep_ctdb.rc == 0
  retries: 60
  delay: 2
