- name: Ask whether the resource is up
  ansible.builtin.command: /usr/bin/lockstep drbdsetup status {{ lockstep_mirror_resource }}
  register: _lockstep_resource
  changed_when: false
  failed_when: false

- name: Configure the mirror
  ansible.builtin.import_tasks: mirror_files.yml

- name: Build the cluster
  ansible.builtin.include_tasks: cluster.yml
  when: _lockstep_is_shared

- name: Create the metadata on a blank disk
  ansible.builtin.command: /usr/bin/lockstep drbdadm create-md {{ lockstep_mirror_resource }}
  changed_when: true
  when: _lockstep_mirror_disk.is_blank

- name: Bring the resource up
  ansible.builtin.command: /usr/bin/lockstep drbdadm adjust {{ lockstep_mirror_resource }}
  changed_when: true
  when: _lockstep_resource.rc != 0 or _lockstep_mirror_disk.is_blank

- name: Wait for the peer, and for a resync
  ansible.builtin.command: /usr/bin/lockstep drbdadm cstate {{ lockstep_mirror_resource }}
  register: _lockstep_connection
  changed_when: false
  until: _lockstep_connection.stdout in ['Connected', 'VerifyS', 'VerifyT', 'StandAlone']
  failed_when: _lockstep_connection.stdout == 'StandAlone'
  retries: "{{ lockstep_mirror_timeout_s }}"
  delay: 1

- name: Read the data generation
  ansible.builtin.command: /usr/bin/lockstep drbdadm get-gi {{ lockstep_mirror_resource }}
  register: _lockstep_generation
  changed_when: false

# Generation 4 marks metadata that has never had data.
- name: Declare two new disks equal
  ansible.builtin.command: /usr/bin/lockstep drbdadm new-current-uuid --clear-bitmap {{ lockstep_mirror_resource }}
  changed_when: true
  when:
    - inventory_hostname == _lockstep_mirrors[0]
    - _lockstep_mirrors | map('extract', hostvars, ['_lockstep_generation', 'stdout']) | reject('match', '0+4:') | list == []
    - _lockstep_mirrors | map('extract', hostvars, ['_lockstep_mirror_disk', 'has_file_system']) | select | list == []

- name: Wait until both disks are up to date
  ansible.builtin.command: /usr/bin/lockstep drbdadm dstate {{ lockstep_mirror_resource }}
  register: _lockstep_disk_states
  changed_when: false
  until: _lockstep_disk_states.stdout == 'UpToDate/UpToDate'
  retries: 10
  delay: 1

- name: Start drbd.service, which promotes the resource
  ansible.builtin.systemd:
    name: drbd
    enabled: true
    state: started
  throttle: 1

- name: Read the roles
  ansible.builtin.command: /usr/bin/lockstep drbdadm role {{ lockstep_mirror_resource }}
  register: _lockstep_roles
  changed_when: false

# After a failover of ext4, the second host stays the primary.
- name: Mount the mirror
  when: _lockstep_is_shared or (inventory_hostname == _lockstep_mirrors[0] and _lockstep_roles.stdout != 'Secondary/Primary')
  block:
    - name: Promote the resource
      ansible.builtin.command: /usr/bin/lockstep drbdadm primary {{ lockstep_mirror_resource }}
      changed_when: true
      throttle: 1
      when: _lockstep_roles.stdout.startswith('Secondary')

    - name: Format a blank mirror
      lockstep_disk:
        path: "{{ _lockstep_device }}"
        file_system: "{{ lockstep_mirror_file_system }}"
        format_with: >-
          {{ '/usr/bin/lockstep mkfs.gfs2 -O -p lock_dlm -j 2 -t ' ~ lockstep_cluster_name ~ ':' ~ lockstep_mirror_resource
             if _lockstep_is_shared else 'mkfs.ext4 -q' }}
      when: inventory_hostname == _lockstep_mirrors[0]

    - name: Mount it, now and at boot
      lockstep_mount:
        path: "{{ lockstep_mirror_mount }}"
        source: "{{ _lockstep_device }}"
        file_system: "{{ lockstep_mirror_file_system }}"
        options: noatime,_netdev,x-systemd.device-timeout=0
        needs: "{{ _lockstep_mirror_needs }}"
