# The calls that resource agents and DRBD's handlers make.
shows '^drbd0$' crm_node -n
shows '^2 drbd1 member$' crm_node -l
shows '^drbd0 drbd1 $' crm_node -p
shows '^1$' crm_node --quorum -VVV
shows 'S_(IDLE|NOT_DC|TRANSITION_ENGINE): ok$' crmadmin -t 20000ms -S drbd1

attrd_updater -n pingd -B 100 -d 0
shows '^name="pingd" host="drbd0" value="100"$' attrd_updater -n pingd -Q
attrd_updater -n pingd -v 0 -d 1h
shows 'value="0"' attrd_updater -n pingd -Q
shows '^100$' crm_attribute -l reboot -n pingd -G -q
attrd_updater -n pingd -D -d 0
refused crm_attribute -l reboot -n pingd -G -q
attrd_updater -p -N drbd1 -n gtid -U 5
shows 'host="drbd1" value="5"' attrd_updater -n gtid -Q -A
lacks gtid cibadmin -Q
crm_attribute -l reboot -N drbd1 -n pgsql-status -v HS:sync
shows 'HS:sync' cibadmin -Q --xpath "//node_state[@crmd='online']//nvpair[@name='pgsql-status']"
cibadmin -D --xpath "//nvpair[@name='pgsql-status']"
refused crm_attribute -l reboot -N drbd1 -n pgsql-status -G
refused cibadmin -M -X '<node_state id="2" in_ccm="false"/>'

cibadmin -C -o resources -X '<primitive id="db" class="ocf" provider="heartbeat" type="Dummy"/>'
crm_resource -B -r db -N drbd0 -Q
runs db drbd1
OCF_RESOURCE_INSTANCE=db crm_master -Q -l reboot -v 10
crm_attribute -l reboot -n master-db -v 20
shows '^20$' crm_master -r db -G -q
crm_resource --fail -r db -N drbd1
eventually shows '^1$' crm_failcount -G -q -r db -N drbd1
runs db drbd1
crm_failcount -D -r db -N drbd1
eventually shows '^0$' crm_failcount -G -q -r db -N drbd1
cibadmin -Q > /run/backup.xml
cibadmin --erase --force
crm_resource --wait
cibadmin --replace --xml-file /run/backup.xml
runs db drbd1
