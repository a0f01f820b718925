- name: Build clustered storage with Lockstep
  hosts: lockstep_mirror:lockstep_bricks:lockstep_clients
  become: true
  roles:
    - lockstep
