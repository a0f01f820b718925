# cibadmin
cibadmin -a | sed 's/crm_feature_set="[^"]*"//'
cibadmin
cibadmin --bad
cibadmin -Ql
cibadmin -Q -n
cibadmin -Q -o tags
cibadmin --query --scope=nodes
cibadmin -Q -o status -n
cibadmin -Q -A '//nvpair[@name="fake"]'
cibadmin -Q -A '//primitive' -n
cibadmin -Q -A '//nvpair[@name="fake"]' -e
cibadmin -Q -A '//nvpair[@name="site"]/@value'
cibadmin -Q -A '//group/primitive[last()] | //node_state[@crmd="online"]//nvpair[starts-with(@name, "master")]'
cibadmin -Q -A '//primitive[@id="web"]/..' -n
cibadmin -Ql --xpath '/cib/status/node_state[@id=2]' -n
cibadmin -Q -A '//nope'
cibadmin -Q -A '//['
cibadmin -Q -A '/' -n
cibadmin -B; cibadmin -Q -n
cibadmin -E
cibadmin -E -f
cibadmin -u -f
cibadmin -C -o resources -X '<primitive id="ip" class="lsb" type="x"/>' > /dev/null
cibadmin -C -o resources -X '<primitive id="n" class="lsb" type="x"/>'; cibadmin -Q -n
cibadmin -C -o resources -X '<resources><primitive id="n" class="lsb" type="x"/><primitive id="m" class="lsb" type="x"/></resources>'
cibadmin -C -X '<primitive id="n" class="lsb" type="x"/>'
cibadmin -C -o resources -X '<primitive id="n" class="lsb"/>' > /dev/null
cibadmin -C -o resources -X '<primitive id="fs" class="lsb" type="x"/>' > /dev/null
cibadmin -C -o resources -x /nonexistent
cibadmin -C -o configuration -X '<rsc_defaults><meta_attributes id="d"/></rsc_defaults>'
cibadmin -M -X '<nvpair id="ip-fake" value="two"/>'
cibadmin -M -X '<nvpair id="nope" value="two"/>'
cibadmin -M -c -o resources -X '<primitive id="n" class="lsb" type="x"/>'
cibadmin -M -X '<primitive id="ip" description="x"><meta_attributes id="q"/><operations><op id="ip-monitor" timeout="5"/></operations></primitive>'
cibadmin -M -X '<cib admin_epoch="admin_epoch++"/>'; cibadmin -Q -n
cibadmin -M -X '<rsc_location id="ip-on-a" score="score+=5"/>'
cibadmin -M -A '//nvpair[@id="ip-fake"]' -X '<nvpair id="ip-fake" value="z"/>'
cibadmin -R -X '<primitive id="fs" class="lsb" type="x"/>'
cibadmin -R -X '<primitive id="nope" class="lsb" type="x"/>'
cibadmin -R -o constraints -X '<constraints/>'
cibadmin -R -A '//nvpair[@id="ip-fake"]' -X '<nvpair id="k" name="state" value="z"/>'
cibadmin -Q | sed 's/ epoch="7"/ epoch="1"/' > new; cibadmin -R -x new
cibadmin -Q | sed 's/"one"/"two"/' > new; cibadmin -R -p < new
cibadmin -Q | sed 's/"one"/"two"/; s/east/west/' > new; cibadmin -R -x new -o resources
cibadmin -Q -o configuration | sed 's/"one"/"two"/' > new; cibadmin -R -x new
cibadmin -D -X '<rsc_location id="ip-on-a" rsc="x"/>'
cibadmin -D -X '<rsc_location rsc="ip" id="ip-on-a"/>'
cibadmin -D -X '<primitive id="ip"/>' > /dev/null
cibadmin -D -A '//rsc_location'
cibadmin -D -A '//nope'
cibadmin -D -X '<constraints/>' > /dev/null
cibadmin -R -X '<configuration><constraints/></configuration>' > /dev/null
cibadmin -d -A '//rsc_location'
cibadmin -d -f -A '//rsc_location'
cibadmin -D -X '<lrm_resource id="fs"/>'
sed 's/"one"/"two"/; /"site-with-ip"/d' cib.xml > new; crm_diff -u -o cib.xml -n new > patch; cibadmin -P -x patch; cibadmin -P -x patch
sed '/"ip-on-a"/{h;d}; /"site-with-ip"/{G;s/$/<!--x--><rsc_order id="o" first="ip" then="fs"\/>/}' cib.xml > new; crm_diff -u -o cib.xml -n new > patch; cibadmin -P -x patch
sed 's/"one"/"two"/; s/ epoch="7"/ epoch="8"/' cib.xml > new; crm_diff -o cib.xml -n new > patch; cibadmin -B; cibadmin -P -x patch
sed 's/"one"/"two"/' cib.xml > new; crm_diff -u -o cib.xml -n new > patch; cibadmin -D -A '//*[@id="ip-fake"]'; cibadmin -P -x patch

# small tools
crm_attribute -n stonith-enabled
crm_attribute -Gq -t crm_config -n stonith-enabled
crm_attribute -n nope
crm_attribute -n nope -d x
crm_attribute -G -N a -l reboot
crm_attribute -G -N a -l reboot -P '^mas'
crm_attribute -G -N c -n x
crm_attribute -G -i no-fencing
crm_attribute -n stonith-enabled --output-as=xml
crm_attribute -n nope --output-as=xml
crm_attribute -n maintenance-mode -v true
crm_attribute --type crm_config --name db_REPL_INFO -s mysql_replication -v 'a|b' -q
crm_attribute -n stonith-enabled -D
crm_attribute -n nope -D
crm_attribute -t rsc_defaults -n priority -v 1 -N a
crm_attribute -t op_defaults -n timeout -v 1 -N a; crm_attribute -t op_defaults -n timeout -N a
crm_attribute -N b -n x -v -1
crm_attribute -N A -n site -D
crm_attribute -N a -n site -v west -s other; crm_attribute -N a -n site; crm_attribute -N a -n site -v 1 > /dev/null
crm_attribute -N b -z -n cpu -v 1; crm_attribute -N b -z -n cpu; crm_attribute -N b -n cpu
crm_attribute -N b -l reboot -n x -v 1; crm_attribute -N b -l reboot -n x -v value++; crm_attribute -N b -t status -n x
crm_attribute -N b -p data -D
crm_attribute -N b -p data -l forever -v 3
crm_attribute -N b -P mas -v 1
crm_attribute -U a --attr-name site --get-value -Q
export OCF_RESOURCE_INSTANCE=data; crm_master -N b -Q -l reboot -v 7; crm_master -N b -l reboot -G
crm_standby -N a -G
crm_standby -N a -v on; crm_standby -N a; crm_standby -N a -D
crm_standby -N a -v on -l reboot; crm_standby -N a -G -q
crm_failcount -r ip -N a -G
crm_failcount -r ip -N b -G -q
crm_failcount -G -r ip -N a -n monitor -I 10s
crm_failcount -G -r ip -N a -n monitor
crmadmin -N
crmadmin -N -B
crmadmin -N --output-as=xml
crmadmin -t 100ms --version | head -1 | cut -d. -f1-2
crm_verify
crm_verify -L
crm_verify -x cib.xml --output-as=xml
crm_verify -x nope
sed 's/with-rsc="ip"/with-rsc="q"/' cib.xml | crm_verify -p

# crm_resource
crm_resource
crm_resource -l
crm_resource -L --output-as=xml | grep -v '<node '
crm_resource -O
crm_resource -o -r ip
crm_resource -O -r ip -N a --output-as=xml
crm_resource --list-ocf-alternatives Stateful --output-as=xml
crm_resource --list-ocf-alternatives nope
crm_resource --list-agents ocf:heartbeat | sort
crm_resource --list-agents ocf:nope
crm_resource --show-metadata ocf:pacemaker:Dummy | grep .
crm_resource --show-metadata ocf:heartbeat:nope
crm_resource -q -r off
crm_resource -w -r off
crm_resource -q -r site
crm_resource -q -r data-clone
crm_resource -q -r nope
crm_resource -q
crm_resource -W -r site
crm_resource -W -r ip -Q
crm_resource -W -r off
crm_resource --resource data --locate | sort
crm_resource -W -r data-clone --output-as=xml | sort
crm_resource -r ip -g fake
crm_resource -r off -g fake
crm_resource -r ip -z -g nope
crm_resource -r ip -g fake --output-as=xml
crm_resource -r data -m -g promotable
crm_resource -r site -m -g is-managed
crm_resource -r ip -a
crm_resource -r web -a
crm_resource -r data-clone -A
crm_resource -r ip -A --output-as=xml
crm_resource -Y
crm_resource -Y -N a
crm_resource -Y -N c
crm_resource -Y --output-as=xml
crm_resource -Y -r ip -N a --output-as=xml
crm_resource -r ip -m -p is-managed -v false; crm_resource -r data -m -p target-role -v Unpromoted; crm_resource -Y
crm_resource -r ip -p fake -v two
crm_resource -r ip -p fake
crm_resource -r fs -z -p cpu -v 2
crm_resource -r site -m -p is-managed -v false
crm_resource -r site -m -p is-managed -v false -f
crm_resource -r data -m -p target-role -v Stopped -f; crm_resource -r data-clone -m -p target-role -v Started; crm_resource -r data-clone -m -d target-role
crm_resource -r ip -m -p target-role -v Stopped --recursive
crm_resource -r ip -d fake
crm_resource -r ip -d nope
crm_resource -r ip -M | head -1
crm_resource -r ip -M -N a
crm_resource -r ip -M -N b -f -Q
crm_resource -r off -M
crm_resource -r data-clone -M -Q
crm_resource -r data-clone -M -N b --promoted
crm_resource -r data-clone -M -N a --master
crm_resource -r ip -M -N b --promoted
crm_resource -r ip -M -N b -u P1M -Q; crm_resource -r web -B -u PT1H -Q; sed -i 's/\(end="[-0-9]*\)[^"]*/\1/' cib.xml
crm_resource -r ip -B -N b -u x
crm_resource -r ip -B -N b -Q; crm_resource -r ip -M -N b; crm_resource -r ip -B -N a -Q; crm_resource -r ip -U
crm_resource -r ip -M -N b; crm_resource -r ip -U -N a
crm_resource -r ip -M -N b -u PT1H -Q; crm_resource -r fs -B -Q; sed -i 's/end="2/end="1/' cib.xml; crm_resource -U -e
crm_resource -r off -D
crm_resource -r off -D -t primitive
crm_resource --restart -r off
crm_resource --force-check -r off
crm_resource --force-check -r off --output-as=xml
crm_resource --force-start -r site
crm_resource --validate -r ip
crm_resource --validate --class ocf --provider heartbeat --agent IPaddr2 --output-as xml --option nic=x
crm_resource --validate --class ocf --provider heartbeat --agent nope
crm_resource -L foo
