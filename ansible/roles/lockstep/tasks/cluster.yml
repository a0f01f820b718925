- name: Start the cluster
  ansible.builtin.systemd:
    name: corosync
    enabled: true
    state: started

- name: Describe the device that fences this host
  ansible.builtin.template:
    src: fencing.crm.j2
    dest: /etc/corosync/fencing.crm
    mode: "0600"
  diff: false

- name: Wait for quorum
  ansible.builtin.command: /usr/bin/lockstep crm status
  register: _lockstep_cluster
  changed_when: false
  until: "'partition with quorum' in _lockstep_cluster.stdout"
  retries: 60
  delay: 1

- name: Load the device
  ansible.builtin.shell: |
    set -e
    before=$(/usr/bin/lockstep crm configure show)
    /usr/bin/lockstep crm configure load update /etc/corosync/fencing.crm
    [ "$(/usr/bin/lockstep crm configure show)" = "$before" ] || echo loaded
  register: _lockstep_fencing
  changed_when: "'loaded' in _lockstep_fencing.stdout_lines"
  throttle: 1
