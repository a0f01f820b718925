- name: Admit the partners
  lockstep_firewall:
    rules: >-
      {{ (_lockstep_partners | product([lockstep_mirror_port ~ '/tcp']) | list if _lockstep_is_mirror else [])
         + (_lockstep_partners | product(['5405/udp', '5405/tcp', '21064-21065/tcp']) | list if _lockstep_is_shared else [])
         + (_lockstep_export_nodes | map(attribute='address') | product(['4379/tcp']) | list if _lockstep_has_smb else [])
         + (_lockstep_volume_addresses | product(['24007/tcp', '49152-60999/tcp']) | list if _lockstep_is_brick else []) }}
  vars:
    _lockstep_partners: "{{ _lockstep_mirror_nodes | map(attribute='address') | list if _lockstep_is_mirror else [] }}"
