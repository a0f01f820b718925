- name: Install nginx
  ansible.builtin.package:
    name: nginx

- name: Let SELinux admit nginx to FUSE mounts
  ansible.builtin.shell: |
    case $(getsebool httpd_use_fusefs) in *on) ;; *) setsebool -P httpd_use_fusefs on && echo set ;; esac
  register: _lockstep_boolean
  changed_when: _lockstep_boolean.stdout == 'set'
  when: ansible_facts.selinux.status | default('') == 'enabled'

- name: Configure the site
  ansible.builtin.template:
    src: nginx.conf.j2
    dest: "{{ _lockstep_nginx_file }}"
    mode: "0644"
  register: _lockstep_site

- name: Start or reload nginx
  ansible.builtin.systemd:
    name: nginx
    enabled: true
    state: "{{ 'reloaded' if _lockstep_site is changed else 'started' }}"
