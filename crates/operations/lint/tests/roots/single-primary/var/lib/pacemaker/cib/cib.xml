<cib validate-with="pacemaker-3.7" epoch="1" num_updates="0" admin_epoch="0" have-quorum="1">
  <configuration>
    <crm_config>
      <cluster_property_set id="options">
        <nvpair id="options-stonith-enabled" name="stonith-enabled" value="true"/>
      </cluster_property_set>
    </crm_config>
    <nodes>
      <node id="1" uname="alice"/>
      <node id="2" uname="bob"/>
    </nodes>
    <resources>
      <primitive id="power" class="stonith" type="fence_apc">
        <instance_attributes id="apc">
          <nvpair id="apc-password" name="password" value="hunter2"/>
        </instance_attributes>
      </primitive>
      <clone id="disks">
        <meta_attributes id="roles">
          <nvpair id="roles-promotable" name="promotable" value="true"/>
          <nvpair id="roles-notify" name="notify" value="true"/>
        </meta_attributes>
        <primitive id="disk" class="ocf" provider="linbit" type="drbd">
          <instance_attributes id="drbd">
            <nvpair id="drbd-drbd_resource" name="drbd_resource" value="r0"/>
          </instance_attributes>
        </primitive>
      </clone>
      <group id="site">
        <primitive id="fs" class="ocf" provider="heartbeat" type="Filesystem">
          <instance_attributes id="mount">
            <nvpair id="mount-device" name="device" value="/dev/drbd0"/>
            <nvpair id="mount-directory" name="directory" value="/srv"/>
            <nvpair id="mount-fstype" name="fstype" value="ext4"/>
          </instance_attributes>
        </primitive>
      </group>
    </resources>
    <constraints>
      <rsc_order id="after" first="disks" first-action="promote" then="site" then-action="start"/>
      <rsc_colocation id="with" score="INFINITY" rsc="site" with-rsc="disks" with-rsc-role="Promoted"/>
    </constraints>
  </configuration>
  <status>
    <node_state id="1" uname="alice" in_ccm="true" crmd="online" join="member" expected="member"/>
    <node_state id="2" uname="bob" in_ccm="true" crmd="online" join="member" expected="member"/>
  </status>
</cib>
