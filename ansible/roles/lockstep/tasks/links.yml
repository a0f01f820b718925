- name: Enable the products
  ansible.builtin.command: /usr/bin/lockstep links enable {{ _lockstep_host.disabled_products | join(' ') }}
  changed_when: true
  when: _lockstep_host.disabled_products != []
