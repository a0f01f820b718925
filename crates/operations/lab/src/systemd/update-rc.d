#!/bin/sh
# update-rc.d(8), implemented with systemctl(1) for services that have a unit. Debian's version needs runlevel links,
# which a new server lacks; systemctl calls it to manage those links.
while [ "${1#-}" != "$1" ]; do shift; done
# cman and pacemaker were separate services in 2013.
case $1 in cman | pacemaker) set -- corosync "$2" ;; esac
unit=${1%.service}.service
if [ -n "$_SKIP_SYSTEMD_NATIVE" ] || ! systemctl -q cat "$unit" >/dev/null 2>&1; then
    exec /usr/sbin/update-rc.d "$@"
fi
# A package masks the unit of an init script that systemd must not run.
[ "$2" = defaults ] && [ "$(systemctl is-enabled "$unit")" = masked ] && exit
case $2 in
enable | defaults | defaults-disabled) word=enable ;;
disable | remove) word=disable ;;
*)
    echo "usage: update-rc.d NAME defaults|enable|disable|remove" >&2
    exit 2
    ;;
esac
[ "$2" = defaults-disabled ] && word=disable
exec systemctl -q $word "$unit"
