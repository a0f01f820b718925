- name: Create the directories
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    mode: "0755"
  loop: [/etc/corosync, /etc/drbd.d]

# DRBD's shared secret is derived from this key, so the control node stores no secret.
- name: Share one key
  vars:
    _lockstep_key_host: >-
      {{ _lockstep_mirrors[1] if hostvars[_lockstep_mirrors[1]]._lockstep_host.has_key
         and not hostvars[_lockstep_mirrors[0]]._lockstep_host.has_key else _lockstep_mirrors[0] }}
  block:
    - name: Create the key
      ansible.builtin.command: /usr/bin/lockstep cluster keygen
      changed_when: true
      when: inventory_hostname == _lockstep_key_host and not _lockstep_host.has_key

    - name: Read the key
      ansible.builtin.slurp:
        src: /etc/corosync/authkey
      register: _lockstep_own_key
      no_log: true
      when: inventory_hostname == _lockstep_key_host or _lockstep_host.has_key

    - name: Derive the shared secret
      ansible.builtin.set_fact:
        _lockstep_secret: "{{ ('drbd ' ~ hostvars[_lockstep_key_host]._lockstep_own_key.content) | hash('sha256') }}"
      no_log: true

    - name: Refuse different keys
      ansible.builtin.fail:
        msg: /etc/corosync/authkey differs from that of {{ _lockstep_key_host }}. Move the wrong one away.
      when: _lockstep_host.has_key and _lockstep_own_key.content != hostvars[_lockstep_key_host]._lockstep_own_key.content

    # The copy module cannot take binary content.
    - name: Copy the key
      ansible.builtin.shell:
        cmd: umask 277 && base64 --decode > authkey.new && mv authkey.new authkey
        chdir: /etc/corosync
        stdin: "{{ hostvars[_lockstep_key_host]._lockstep_own_key.content }}"
      changed_when: true
      no_log: true
      when: inventory_hostname != _lockstep_key_host and not _lockstep_host.has_key

- name: Compare the configuration of a running mirror
  ansible.builtin.template:
    src: "{{ item.template }}"
    dest: "{{ item.path }}"
  loop: "{{ _lockstep_mirror_files }}"
  register: _lockstep_comparison
  check_mode: true
  diff: false
  when: _lockstep_resource.rc == 0 or (_lockstep_is_shared and 'corosync' in _lockstep_host.active_units)

# A primary that loses its connection has its peer fenced.
- name: Refuse to reconfigure a running mirror
  ansible.builtin.fail:
    msg: >-
      {{ _lockstep_comparison.results | select('changed') | map(attribute='item.path') | join(' and ') }} would change under a
      running mirror. On both hosts, unmount it and run `systemctl stop drbd corosync; lockstep drbdadm down all` first.
  when: _lockstep_comparison is changed

- name: Write the configuration
  ansible.builtin.template:
    src: "{{ item.template }}"
    dest: "{{ item.path }}"
    mode: "{{ item.mode }}"
  loop: "{{ _lockstep_mirror_files }}"
  diff: false
