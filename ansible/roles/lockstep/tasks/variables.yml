- name: Gather the facts that the play has left out
  ansible.builtin.setup:
    gather_subset: ["!all"]
  when: ansible_facts.nodename is undefined

# A role's defaults are not in hostvars.
- name: Describe this host to its partners
  ansible.builtin.set_fact:
    _lockstep_node:
      name: "{{ ansible_facts.nodename }}"
      address: "{{ lockstep_address }}"
      client_address: "{{ lockstep_client_address }}"
      disk: "{{ lockstep_mirror_disk }}"
      pool_name: "{{ ansible_facts.hostname }}-servers"
      brick: "{{ ansible_facts.hostname }}-servers:{{ lockstep_brick_mount }}/{{ lockstep_volume }}"
      mirror: >-
        {{ [lockstep_mirror_file_system, lockstep_mirror_resource, lockstep_mirror_minor, lockstep_mirror_port,
            lockstep_cluster_name, _lockstep_has_tls] | join(' ') }}
      volume: "{{ lockstep_volume }} {{ _lockstep_has_tls }}"
      exports: "{{ _lockstep_export_mount }} {{ lockstep_nfs_address }} {{ lockstep_nfs_clients }} {{ lockstep_smb_addresses }}"

- name: Refuse wrong variables
  ansible.builtin.assert:
    that: _lockstep_mistakes == ''
    fail_msg: "{{ _lockstep_mistakes }}"
    quiet: true
  vars:
    _lockstep_mistakes: "{{ (lookup('ansible.builtin.template', 'mistakes.j2') or '').split() | join(' ') }}"
