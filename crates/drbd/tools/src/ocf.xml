<?xml version="1.0"?>
<!DOCTYPE resource-agent SYSTEM "ra-api-1.dtd">
<resource-agent name="drbd" version="0.1">
<version>1.1</version>
<longdesc lang="en">Manages a DRBD resource: a block device replicated between two nodes. One node is promoted to Primary, or both if the resource allows two primaries. If a node's name in the cluster is not its host name, the agent records the host name in the node attribute drbd-host, for the peer's fence-peer handler.</longdesc>
<shortdesc lang="en">A mirrored block device</shortdesc>
<parameters>
<parameter name="drbd_resource" unique="1" required="1">
<longdesc lang="en">The resource's name in drbd.conf.</longdesc>
<shortdesc lang="en">Resource</shortdesc>
<content type="string"/>
</parameter>
</parameters>
<actions>
<action name="start" timeout="240s"/>
<action name="promote" timeout="90s"/>
<action name="demote" timeout="90s"/>
<action name="notify" timeout="90s"/>
<action name="stop" timeout="100s"/>
<action name="monitor" depth="0" timeout="20s" interval="20s" role="Slave"/>
<action name="monitor" depth="0" timeout="20s" interval="10s" role="Master"/>
<action name="validate-all" timeout="20s"/>
<action name="meta-data" timeout="5s"/>
</actions>
</resource-agent>
