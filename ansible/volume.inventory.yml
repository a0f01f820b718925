# Part B of the tutorial: four servers serve a GlusterFS volume to two web heads.
lockstep_bricks:
  hosts:
    gluster-00: {lockstep_address: 192.168.25.3, lockstep_client_address: 192.168.50.3}
    gluster-01: {lockstep_address: 192.168.25.2, lockstep_client_address: 192.168.50.2}
    gluster-02: {lockstep_address: 192.168.25.6, lockstep_client_address: 192.168.50.6}
    gluster-03: {lockstep_address: 192.168.25.5, lockstep_client_address: 192.168.50.5}
  vars:
    lockstep_brick_disk: /dev/xvdg
lockstep_clients:
  hosts:
    webHead0: {lockstep_address: 192.168.50.4}
    webHead1: {lockstep_address: 192.168.50.7}
  vars:
    lockstep_nginx_server_name: www.example.com
lockstep_mirror:
