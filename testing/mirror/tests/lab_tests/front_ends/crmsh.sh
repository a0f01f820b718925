# The active/passive cluster of "Clusters from Scratch", and everyday administration, with crmsh.
crm() { /usr/sbin/crm --wait "$@"; }
shows 'Online: \[ drbd0 drbd1 \]' crm status
crm configure property stonith-enabled=false
crm configure primitive ClusterIP ocf:heartbeat:IPaddr2 params ip=172.16.16.99 cidr_netmask=24 op monitor interval=30s
shows 'ocf.*heartbeat' crm ra classes
shows 'statusurl' crm ra info ocf:heartbeat:apache
crm configure rsc_defaults resource-stickiness=100
crm configure op_defaults timeout=240s
crm -F <<'END'
cib new site
configure primitive WebSite ocf:heartbeat:apache params configfile=/etc/site.conf statusurl="http://localhost/server-status" op monitor interval=1min
configure primitive WebData ocf:linbit:drbd params drbd_resource=r0 op monitor interval=29s role=Promoted op monitor interval=31s role=Unpromoted
configure clone WebData-clone WebData meta promotable=true promoted-max=1 clone-max=2 notify=true
configure primitive WebFS Filesystem params device=/dev/drbd0 directory=/var/www/html fstype=ext4
configure colocation site-with-ip inf: WebSite ClusterIP
configure order ip-before-site Mandatory: ClusterIP WebSite
configure colocation fs-with-data inf: WebFS WebData-clone:Promoted
configure order data-before-fs Mandatory: WebData-clone:promote WebFS:start
configure colocation site-with-fs inf: WebSite WebFS
configure order fs-before-site Mandatory: WebFS WebSite
cib commit site
END
eventually serves 'drbd[01]'
crm node standby drbd0
eventually serves drbd1
crm node online drbd0
eventually shows 'UpToDate/UpToDate' drbdadm dstate r0
crm resource move WebSite drbd0
eventually serves drbd0
crm resource clear WebSite
crm resource restart WebSite
serves drbd0

crm -F configure primitive switch stonith:fence_lab params pcmk_host_list="drbd0 drbd1"
crm configure fencing_topology drbd1: switch
crm configure property stonith-enabled=true
crm configure primitive one ocf:pacemaker:Dummy op monitor interval=10s
crm configure primitive two ocf:pacemaker:Dummy
crm configure group pair one two
crm resource ban pair drbd0
shows 'running on: drbd1' crm resource status pair
crm resource param one set fake x
shows '^x$' crm resource param one show fake
crm resource stop pair
runs two
crm resource start pair
crm_resource --fail --resource two
eventually shows 'value=1' crm resource failcount two show drbd1
crm resource cleanup two
eventually shows 'value=0' crm resource failcount two show drbd1
crm resource refresh
crm node attribute drbd1 set site east
shows 'value=east' crm node attribute drbd1 show site
crm node status-attr drbd1 set load 3
shows 'value=3' crm node status-attr drbd1 show load
crm node maintenance drbd1
shows 'drbd1: maintenance' crm status
crm node ready drbd1
crm resource stop pair
crm configure delete pair one two
lacks 'Dummy' crm configure show
crm -F node fence drbd1
eventually shows 'drbd1' cat /run/fenced
