<resources>
<primitive id="one" class="ocf" provider="pacemaker" type="Dummy"><operations><op id="one-m" name="monitor" interval="2s"/></operations></primitive>
<primitive id="off" class="ocf" provider="pacemaker" type="Dummy"><meta_attributes id="off-meta"><nvpair id="off-t" name="target-role" value="Stopped"/></meta_attributes></primitive>
<group id="site"><primitive id="ip" class="ocf" provider="pacemaker" type="Dummy"/><primitive id="web" class="ocf" provider="heartbeat" type="Dummy"/></group>
<clone id="everywhere"><primitive id="ping" class="ocf" provider="pacemaker" type="Dummy"/></clone>
<clone id="disks"><meta_attributes id="disks-meta"><nvpair id="disks-p" name="promotable" value="true"/></meta_attributes><primitive id="disk" class="ocf" provider="pacemaker" type="Stateful"/></clone>
<clone id="webs"><group id="pair"><primitive id="p1" class="ocf" provider="pacemaker" type="Dummy"/><primitive id="p2" class="ocf" provider="pacemaker" type="Dummy"/></group></clone>
</resources>
