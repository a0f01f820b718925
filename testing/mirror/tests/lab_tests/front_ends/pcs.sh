# The active/passive cluster of "Clusters from Scratch".
shows 'Online: \[ drbd0 drbd1 \]' pcs status
shows 'drbd0 \(local\)' pcs status corosync
pcs property set stonith-enabled=false
pcs cluster verify --full
pcs resource create ClusterIP ocf:heartbeat:IPaddr2 ip=172.16.16.99 cidr_netmask=24 op monitor interval=30s
shows '^ocf$' pcs resource standards
shows '^heartbeat$' pcs resource providers
shows '^apache$' pcs resource agents ocf:heartbeat
pcs resource defaults update resource-stickiness=100
pcs resource create WebSite ocf:heartbeat:apache configfile=/etc/site.conf statusurl=http://localhost/server-status op monitor interval=1min
pcs resource op defaults update timeout=240s
pcs constraint colocation add WebSite with ClusterIP INFINITY
pcs constraint order ClusterIP then WebSite
pcs constraint location WebSite prefers drbd1=50
runs WebSite drbd0
pcs resource move WebSite drbd1
runs ClusterIP drbd1
lacks cli-prefer pcs constraint --full

pcs cluster cib drbd_cfg
pcs -f drbd_cfg resource create WebData ocf:linbit:drbd drbd_resource=r0 op monitor interval=29s role=Promoted monitor interval=31s role=Unpromoted
pcs -f drbd_cfg resource promotable WebData promoted-max=1 promoted-node-max=1 clone-max=2 clone-node-max=1 notify=true
pcs cluster cib-push drbd_cfg --config
eventually shows '\* Promoted: \[ drbd. \]' crm_mon -1
pcs cluster cib fs_cfg
pcs -f fs_cfg resource create WebFS Filesystem device=/dev/drbd0 directory=/var/www/html fstype=ext4
pcs -f fs_cfg constraint colocation add WebFS with Promoted WebData-clone
pcs -f fs_cfg constraint order promote WebData-clone then start WebFS
pcs -f fs_cfg constraint colocation add WebSite with WebFS
pcs -f fs_cfg constraint order WebFS then WebSite
pcs cluster cib-push fs_cfg --config --wait
eventually serves 'drbd[01]'
pcs node standby drbd0 --wait
eventually serves drbd1
pcs node unstandby drbd0 --wait
eventually shows 'UpToDate/UpToDate' drbdadm dstate r0
pcs node standby drbd1 --wait
eventually serves drbd0
pcs node unstandby drbd1
shows 'Clone: WebData-clone' pcs config
shows 'WebSite.*Started drbd0' pcs status --full
lacks 'Unable to get' pcs status --full
