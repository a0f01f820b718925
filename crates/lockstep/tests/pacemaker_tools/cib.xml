<cib crm_feature_set="3.16.1" validate-with="pacemaker-3.9" epoch="7" num_updates="0" admin_epoch="0" have-quorum="1">
  <configuration>
    <crm_config>
      <cluster_property_set id="cib-bootstrap-options">
        <nvpair id="no-fencing" name="stonith-enabled" value="false"/>
      </cluster_property_set>
    </crm_config>
    <nodes>
      <node id="1" uname="a">
        <instance_attributes id="nodes-1">
          <nvpair id="nodes-1-site" name="site" value="east"/>
        </instance_attributes>
      </node>
      <node id="2" uname="b"/>
    </nodes>
    <resources>
      <template id="pattern" class="ocf" provider="pacemaker" type="Dummy">
        <instance_attributes id="pattern-parameters">
          <nvpair id="pattern-fake" name="fake" value="inherited"/>
        </instance_attributes>
      </template>
      <primitive id="ip" class="ocf" provider="pacemaker" type="Dummy">
        <instance_attributes id="ip-parameters">
          <nvpair id="ip-fake" name="fake" value="one"/>
        </instance_attributes>
        <operations>
          <op id="ip-monitor" name="monitor" interval="10s"/>
        </operations>
      </primitive>
      <primitive id="off" template="pattern">
        <meta_attributes id="off-meta">
          <nvpair id="off-role" name="target-role" value="Stopped"/>
        </meta_attributes>
      </primitive>
      <group id="site">
        <primitive id="fs" class="ocf" provider="pacemaker" type="Dummy"/>
        <primitive id="web" class="ocf" provider="pacemaker" type="Dummy">
          <meta_attributes id="web-meta">
            <nvpair id="web-managed" name="is-managed" value="true"/>
          </meta_attributes>
        </primitive>
      </group>
      <clone id="data-clone">
        <meta_attributes id="data-clone-meta">
          <nvpair id="data-clone-promotable" name="promotable" value="true"/>
        </meta_attributes>
        <primitive id="data" class="ocf" provider="pacemaker" type="Stateful"/>
      </clone>
    </resources>
    <constraints>
      <rsc_location id="ip-on-a" rsc="ip" node="a" score="50"/>
      <rsc_location id="data-on-a" rsc="data-clone" node="a" role="Promoted" score="50"/>
      <rsc_colocation id="site-with-ip" rsc="site" with-rsc="ip" score="INFINITY"/>
      <rsc_colocation id="ip-with-data" rsc="ip" with-rsc="data-clone" with-rsc-role="Promoted" score="100"/>
    </constraints>
  </configuration>
  <status/>
</cib>
