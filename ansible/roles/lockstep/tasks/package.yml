- name: Copy the package
  ansible.builtin.copy:
    src: "{{ lockstep_package }}"
    dest: /var/cache/lockstep{{ lockstep_package | splitext | last }}
    mode: "0644"
  register: _lockstep_package

# An upgrade restarts daemons, so hosts take turns.
- name: Install the Debian package
  ansible.builtin.apt:
    deb: "{{ _lockstep_package.dest }}"
  throttle: 1
  when: lockstep_package.endswith('.deb')

- name: Install the RPM
  ansible.builtin.dnf:
    name: "{{ _lockstep_package.dest }}"
    disable_gpg_check: "{{ not lockstep_package_is_signed | bool }}"
  throttle: 1
  when: lockstep_package.endswith('.rpm')

- name: List the daemons that still run an old binary
  ansible.builtin.command: /usr/bin/lockstep upgrade --check
  register: _lockstep_outdated
  changed_when: false
  failed_when: _lockstep_outdated.rc not in [0, 3]

- name: Report them
  ansible.builtin.debug:
    msg: "{{ _lockstep_outdated.stdout_lines + ['`lockstep upgrade` says what to do.'] }}"
  when: _lockstep_outdated.rc == 3
