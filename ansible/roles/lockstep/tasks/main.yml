- name: Build the set-ups
  # A host must not go on when its partner has refused.
  any_errors_fatal: true
  block:
    - name: Check the variables
      ansible.builtin.import_tasks: variables.yml

    - name: Check that nothing is in the way
      ansible.builtin.import_tasks: obstacles.yml

    - name: End check mode
      ansible.builtin.debug:
        msg: Nothing is in the way. Check mode does not predict this role's changes.
      when: ansible_check_mode

    - name: Install the package
      ansible.builtin.include_tasks: package.yml
      when: not ansible_check_mode and lockstep_package != ''

    - name: Claim the originals' names
      ansible.builtin.include_tasks: links.yml
      when: not ansible_check_mode and _lockstep_products != []

    - name: Set up TLS
      ansible.builtin.include_tasks: tls.yml
      when: not ansible_check_mode and _lockstep_has_tls

    - name: Open the firewall
      ansible.builtin.include_tasks: firewalld.yml
      when: not ansible_check_mode and lockstep_firewalld | bool and _lockstep_host.has_firewalld

    - name: Build the mirror
      ansible.builtin.include_tasks: mirror.yml
      when: not ansible_check_mode and _lockstep_is_mirror

    - name: Build the volume
      ansible.builtin.include_tasks: volume.yml
      when: not ansible_check_mode and inventory_hostname in _lockstep_volume_hosts

    - name: Serve the volume
      ansible.builtin.include_tasks: nginx.yml
      when: not ansible_check_mode and _lockstep_has_nginx

    - name: Export by NFS
      ansible.builtin.include_tasks: nfs.yml
      when: not ansible_check_mode and _lockstep_has_nfs

    - name: Share by SMB
      ansible.builtin.include_tasks: smb.yml
      when: not ansible_check_mode and _lockstep_has_smb
