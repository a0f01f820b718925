# `cargo xtask package` stages the files, because the built binary prints most of them.

# The staged files are final, whichever distribution builds the package.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _binary_filedigest_algorithm 8
%global source_date_epoch_from_changelog 0

# The starts of the paths that `lockstep links` diverts, and of GlusterFS's own log rotation.
%global helpers /sbin/mount.g /usr/sbin/mount.g /usr/sbin/mount.fuse.gfs2 /usr/sbin/mount.fuseblk.gfs2
%global storage /sbin/drbd /usr/sbin/drbd /usr/sbin/gluster /usr/sbin/gfs2_ /usr/sbin/fsck.gfs2 /usr/sbin/mkfs.gfs2 /usr/sbin/tunegfs2
%global tools /usr/sbin/attrd_ /usr/sbin/cibadmin /usr/sbin/corosync- /usr/sbin/crm /usr/sbin/stonith_
%global daemons /usr/sbin/cman_tool /usr/sbin/dlm_ /usr/sbin/sbd
%global agents /usr/lib/ocf/resource.d/heartbeat /usr/lib/ocf/resource.d/linbit /usr/lib/ocf/resource.d/pacemaker
%global originals %{helpers} %{storage} %{tools} %{daemons} %{agents}
%global watched %{originals} /usr/lib/systemd/systemd-update-helper /etc/logrotate.d/glusterfs

Name: lockstep
Version: %{lockstep_version}
Release: %{lockstep_release}
Summary: Clustered storage in user space
License: Apache-2.0 OR MIT
Requires: coreutils, systemd, util-linux
Requires(post): systemd
Requires(preun): coreutils, systemd
Recommends: iproute, logrotate, procps-ng, psmisc
Suggests: curl, resource-agents

%description
Lockstep implements DRBD 8.4, GFS2, GlusterFS and a Corosync/Pacemaker cluster
without kernel modules, with the originals' disk formats, protocols and
commands. It can be installed beside them: their names stay in
/usr/lib/lockstep until "lockstep links enable" is run.

%install
mkdir -p %{buildroot}/etc/lockstep/hooks.d
cp -a %{_sourcedir}/. %{buildroot}

%post
systemd-sysusers lockstep.conf || exit
/usr/libexec/lockstep/policies load || echo "warning: Lockstep runs without its SELinux or AppArmor policy" >&2
if [ "$1" = 1 ]; then
    echo "Lockstep has started nothing and replaced nothing. To use it as drbdadm, gluster, crm and so on:"
    echo "  lockstep links enable drbd gfs2 gluster cluster"
fi

%posttrans
/usr/bin/lockstep guard end $PPID || exit
# Only now are the files of the previous version gone.
/usr/libexec/lockstep/refresh < /dev/null || exit
if [ -e /proc/self/exe ] && ! /usr/bin/lockstep upgrade --check > /dev/null; then
    # 3: some daemons keep running the old binary, and the output says what to do.
    /usr/bin/lockstep upgrade || [ $? = 3 ]
fi

%preun
set -e
[ "$1" = 0 ] || exit 0
if [ -e /proc/self/exe ]; then
    # This fails, and the package stays, while a file system depends on a daemon.
    /usr/bin/lockstep stop daemons
fi
/usr/bin/lockstep guard end $PPID
/usr/bin/lockstep links disable all
/usr/libexec/lockstep/keep-firewall-services
/usr/libexec/lockstep/policies unload || echo "warning: Lockstep's SELinux or AppArmor policy stays loaded" >&2
rm -f /etc/systemd/system/*.wants/lockstep-*.service /etc/logrotate.d/lockstep-gluster

%postun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi

%filetriggerin -- %{watched}
/usr/libexec/lockstep/refresh

%filetriggerun -- %{originals}
/usr/bin/lockstep guard begin $PPID

%filetriggerpostun -- %{watched}
[ -x /usr/libexec/lockstep/refresh ] || exit 0
/usr/bin/lockstep guard end $PPID < /dev/null
/usr/libexec/lockstep/refresh

%files
%defattr(-,root,root,-)
%dir /etc/lockstep
%dir /etc/lockstep/hooks.d
%config(noreplace) /etc/lockstep/gluster.logrotate
%config(noreplace) /etc/logrotate.d/00-lockstep
/usr/bin/*
/usr/lib/firewalld/services/*
/usr/lib/lockstep
/usr/lib/ocf/resource.d/lockstep
/usr/lib/systemd/system/*
/usr/lib/sysusers.d/*
/usr/lib/udev/rules.d/*
/usr/libexec/lockstep
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/lockstep
/usr/share/selinux/packages/lockstep.cil
/usr/share/zsh/site-functions/*
%doc /usr/share/doc/lockstep
%doc /usr/share/man/man?/*
%license /usr/share/licenses/lockstep
