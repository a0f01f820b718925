# Everyday administration with pcs.
pcs stonith create switch fence_lab pcmk_host_list="drbd0 drbd1" op monitor interval=60s
pcs stonith level add 1 drbd1 switch
shows 'Level 1 - switch' pcs stonith level
pcs resource create one ocf:pacemaker:Dummy --group pair
pcs resource create two ocf:pacemaker:Dummy --group pair
pcs resource create all ocf:pacemaker:Dummy clone --wait
pcs resource create db ocf:pacemaker:Stateful promotable --wait
runs all drbd0 drbd1
pcs resource update one fake=x meta migration-threshold=5 --wait
shows 'fake=x' pcs resource config one
pcs resource ban pair drbd0 lifetime=PT1H --wait
runs two drbd1
pcs resource clear pair
pcs resource move-with-constraint pair drbd0 --wait
runs two drbd0
pcs resource ban db-clone drbd0 --promoted --wait
shows 'Promoted: \[ drbd1 \]' pcs resource status
pcs resource disable pair --safe --wait
runs two
pcs resource debug-start one
pcs resource debug-stop one
pcs resource enable pair --wait
pcs resource restart one
pcs resource restart all-clone drbd1
runs two drbd0
crm_resource --fail --resource two
eventually shows 'drbd0: 1' pcs resource failcount show two
pcs resource cleanup two
eventually shows 'No failcounts' pcs resource failcount show two
pcs resource refresh
runs two drbd0
pcs resource unmanage one
shows 'one.*unmanaged' pcs status
pcs resource manage one
pcs resource utilization one cpu=1
pcs node attribute drbd1 site=east
shows 'drbd1: site=east' pcs node attribute
pcs resource clear pair
pcs constraint location pair rule score=INFINITY site eq east
runs two drbd1
pcs constraint order set all-clone pair
pcs node maintenance drbd1
shows 'drbd1: maintenance' pcs status
pcs node unmaintenance drbd1
pcs property set no-quorum-policy=freeze
shows 'no-quorum-policy: freeze' pcs property
pcs cluster cib before
cp before after
pcs -f after resource create three ocf:pacemaker:Dummy --group pair
pcs cluster cib-push after diff-against=before --wait
runs three drbd1
pcs resource delete pair
pcs resource delete db
lacks 'Resource Group|ORPHANED|Stateful' pcs status
pcs stonith fence drbd1
shows 'drbd1' cat /run/fenced
shows 'reboot of drbd1 successful' pcs stonith history show
