# Runs on both nodes: the web server's configuration, and a fence agent that only records its calls.
set -e
rm -rf /var/lib/pacemaker/cib/*
mkdir -p /var/www/html /var/lib/pacemaker/cib
modules=/usr/lib/apache2/modules
cat > /etc/site.conf <<END
LoadModule mpm_event_module $modules/mod_mpm_event.so
LoadModule authz_core_module $modules/mod_authz_core.so
LoadModule status_module $modules/mod_status.so
ServerName localhost
Listen 80
User www-data
Group www-data
PidFile /run/site.pid
ErrorLog /var/log/site.log
DocumentRoot /var/www/html
<Location /server-status>
    SetHandler server-status
</Location>
END
cat > /usr/sbin/fence_lab <<'END'
#!/bin/sh
input=$([ $# = 0 ] && cat || echo "action=$2")
case $input in
*action=metadata*) cat <<'XML'
<?xml version="1.0"?>
<resource-agent name="fence_lab" shortdesc="Records its calls"><longdesc/><vendor-url/>
<parameters><parameter name="port"><getopt mixed="-n"/><content type="string"/><shortdesc lang="en">Node</shortdesc></parameter></parameters>
<actions><action name="on"/><action name="off"/><action name="reboot"/><action name="monitor"/><action name="metadata"/></actions>
</resource-agent>
XML
    ;;
*action=reboot* | *action=off*) echo $input >> /run/fenced ;;
esac
END
chmod +x /usr/sbin/fence_lab
