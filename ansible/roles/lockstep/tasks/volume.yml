# As in the tutorial, a server's name leads other servers to one network, and clients to another.
- name: Name the servers
  ansible.builtin.blockinfile:
    path: /etc/hosts
    marker: "# {mark} the Ansible role lockstep, volume {{ lockstep_volume }}"
    block: |
      {% for node in _lockstep_brick_nodes %}
      {{ node.address if _lockstep_is_brick else node.client_address }} {{ node.pool_name }}
      {% endfor %}

- name: Have GlusterFS's protocols use the node's certificate
  when: _lockstep_has_tls
  block:
    - name: Link the certificate
      ansible.builtin.file:
        path: /etc/ssl/glusterfs.{{ item.key }}
        src: /etc/lockstep/tls/{{ item.value }}
        state: link
        follow: false
      loop: "{{ {'pem': 'node.pem', 'key': 'node.pem', 'ca': 'ca.pem'} | dict2items }}"

    - name: Encrypt management connections
      ansible.builtin.command:
        cmd: install -D --mode 644 /dev/null /var/lib/glusterd/secure-access
        creates: /var/lib/glusterd/secure-access

- name: Prepare the bricks
  when: _lockstep_is_brick
  block:
    - name: Format a blank disk
      lockstep_disk:
        path: "{{ lockstep_brick_disk }}"
        file_system: "{{ lockstep_brick_file_system }}"
        label: "{{ _lockstep_brick_label }}"
        format_with: mkfs.{{ lockstep_brick_file_system }} -q -L {{ _lockstep_brick_label }}
      register: _lockstep_brick_disk

    - name: Mount it, now and at boot
      lockstep_mount:
        path: "{{ lockstep_brick_mount }}"
        source: "{{ _lockstep_brick_disk.source }}"
        alias: UUID={{ _lockstep_brick_disk.uuid }}
        file_system: "{{ lockstep_brick_file_system }}"
        options: noatime

    - name: Start glusterd
      ansible.builtin.systemd:
        name: glusterd
        enabled: true
        state: started

- name: Create the pool and the volume
  lockstep_volume:
    name: "{{ lockstep_volume }}"
    bricks: "{{ _lockstep_brick_nodes | map(attribute='brick') | list }}"
    replicas: "{{ lockstep_volume_replicas }}"
    options: >-
      {{ {'auth.allow': _lockstep_volume_addresses | join(',')}
         | combine({'server.ssl': 'on', 'client.ssl': 'on'} if _lockstep_has_tls else {}, lockstep_volume_options) }}
  when: inventory_hostname == _lockstep_bricks[0]

- name: Mount the volume, now and at boot
  lockstep_mount:
    path: "{{ lockstep_volume_mount }}"
    source: "{{ _lockstep_volume_source }}"
    file_system: glusterfs
    options: _netdev,backup-volfile-servers={{ _lockstep_brick_nodes[1:] | map(attribute='pool_name') | join(':') }}
    needs: "{{ _lockstep_volume_needs }}"
  when: _lockstep_is_client
