<cib crm_feature_set="3.16.1" validate-with="pacemaker-3.7" epoch="5" num_updates="0" admin_epoch="0" have-quorum="1" dc-uuid="1">
  <configuration>
    <crm_config>
      <cluster_property_set id="options"><nvpair id="fence-timeout" name="stonith-timeout" value="30s"/></cluster_property_set>
    </crm_config>
    <nodes>
      <node id="1" uname="alpha"/>
      <node id="2" uname="beta"/>
      <node id="3" uname="gamma">
        <instance_attributes id="gamma-attributes"><nvpair id="gamma-rack" name="rack" value="&lt;2&gt;"/></instance_attributes>
      </node>
    </nodes>
    <resources>
      <primitive id="power" class="stonith" type="fence_dummy"/>
      <clone id="disks">
        <meta_attributes id="disks-meta">
          <nvpair id="disks-promotable" name="promotable" value="true"/>
          <nvpair id="disks-max" name="clone-max" value="2"/>
        </meta_attributes>
        <primitive id="disk" class="ocf" provider="lockstep" type="drbd"/>
      </clone>
      <group id="site">
        <primitive id="ip" class="ocf" provider="heartbeat" type="IPaddr2"/>
        <primitive id="web" class="ocf" provider="heartbeat" type="apache">
          <operations><op id="web-monitor" name="monitor" interval="10s"/></operations>
        </primitive>
      </group>
      <primitive id="mail" class="ocf" provider="heartbeat" type="postfix"/>
      <primitive id="nowhere" class="ocf" provider="pacemaker" type="Dummy"/>
    </resources>
    <constraints>
      <rsc_location id="no-disk" rsc="disks" node="gamma" score="-INFINITY"/>
      <rsc_location id="mail-home" rsc="mail" node="alpha" score="50"/>
      <rsc_location id="never" rsc="nowhere">
        <rule id="never-rule" score="-INFINITY"><expression id="any-node" attribute="#uname" operation="defined"/></rule>
      </rsc_location>
      <rsc_colocation id="site-with-data" rsc="site" with-rsc="disks" with-rsc-role="Promoted" score="INFINITY"/>
      <rsc_order id="data-first" first="disks" first-action="promote" then="site" then-action="start"/>
    </constraints>
    <tags><tag id="public"><obj_ref id="mail"/><obj_ref id="ip"/></tag></tags>
  </configuration>
  <status>
    <node_state id="1" uname="alpha" in_ccm="true" crmd="online" join="member" expected="member">
      <transient_attributes id="1">
        <instance_attributes id="status-1"><nvpair id="status-1-disk" name="master-disk" value="10000"/></instance_attributes>
      </transient_attributes>
    </node_state>
    <node_state id="2" uname="beta" in_ccm="true" crmd="online" join="member" expected="member">
      <transient_attributes id="2">
        <instance_attributes id="status-2"><nvpair id="status-2-disk" name="master-disk" value="1000"/></instance_attributes>
      </transient_attributes>
    </node_state>
    <node_state id="3" uname="gamma" in_ccm="true" crmd="online" join="member" expected="member"/>
  </status>
</cib>
