# Installs and configures the server of _lockstep_server_unit, and starts nothing.
- name: Create the server's directories
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    mode: "0755"
  loop: "{{ _lockstep_server_files | map(attribute='path') | map('dirname') | unique }}"

- name: Compare the server's configuration
  ansible.builtin.template:
    src: "{{ item.template }}"
    dest: "{{ item.path }}"
  loop: "{{ _lockstep_server_files }}"
  register: _lockstep_server_comparison
  check_mode: true

- name: Ask whether the server is running
  ansible.builtin.command: systemctl is-active {{ _lockstep_server_unit }}
  register: _lockstep_server_state
  changed_when: false
  failed_when: false

- name: Refuse to reconfigure a running server
  ansible.builtin.fail:
    msg: >-
      {{ _lockstep_server_comparison.results | select('changed') | map(attribute='item.path') | join(' and ') }} would change
      under {{ _lockstep_server_unit }}. Stop it first: for NFS with `crm resource stop nfs`, and otherwise on all hosts.
  when: _lockstep_server_comparison is changed and _lockstep_server_state.rc == 0

# The files come first, so that an interrupted run never leaves the packages' own, which the next one would refuse.
- name: Write the server's configuration
  ansible.builtin.template:
    src: "{{ item.template }}"
    dest: "{{ item.path }}"
    mode: "0644"
  loop: "{{ _lockstep_server_files }}"
  register: _lockstep_server_configuration

- name: Install the server
  ansible.builtin.package:
    name: "{{ _lockstep_server_packages }}"
    policy_rc_d: "{{ 101 if ansible_facts.pkg_mgr == 'apt' else omit }}"

- name: Keep systemd from starting what the cluster or CTDB starts
  ansible.builtin.systemd:
    name: "{{ item }}"
    enabled: false
    daemon_reload: "{{ _lockstep_server_configuration is changed }}"
  loop: "{{ _lockstep_managed_units }}"
