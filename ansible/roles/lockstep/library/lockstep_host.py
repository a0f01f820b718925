#!/usr/bin/python
"""Fails if the role would disturb what a host already has. Changes nothing."""

import glob
import ipaddress
import json
import os
import socket
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

PROGRAM = "/usr/bin/lockstep"

# The files and the file system types which show that an original is in use.
TRACES = {
    "drbd": ["/etc/drbd.d/*.res"],
    "cluster": ["/var/lib/pacemaker/cib/cib.xml", "/etc/cluster/cluster.conf"],
    "gluster": ["/var/lib/glusterd/vols/*", "/var/lib/glusterd/peers/*"],
}
FILE_SYSTEMS = {"gfs2": "gfs2", "gluster": "glusterfs"}
UNITS = {"drbd": ["drbd"], "cluster": ["corosync", "pacemaker"], "gluster": ["glusterd"]}


def enabled_products(module):
    if not os.path.exists(PROGRAM):
        return []
    listing = json.loads(module.run_command([PROGRAM, "links", "--json"], check_rc=True)[1])
    return [product["name"] for product in listing["products"] if product["enabled"]]


def is_active(module, unit):
    return module.run_command(["systemctl", "is-active", unit])[0] == 0


def is_own(address):
    try:
        with socket.socket() as probe:
            probe.bind((str(ipaddress.IPv4Address(address)), 0))
    except (OSError, ValueError):
        return False
    return True


def traces(module, product, active):
    for pattern in TRACES.get(product, []):
        yield from glob.glob(pattern)
    yield from (f"{unit}.service" for unit in UNITS.get(product, []) if unit in active)
    if product in FILE_SYSTEMS and module.run_command(["findmnt", "--fstab", "--types", FILE_SYSTEMS[product]])[1]:
        yield "/etc/fstab"


def tls_obstacles(params, active):
    is_required = os.path.exists("/etc/lockstep/tls/required")
    if is_required and params["products"] and not params["has_tls"]:
        yield "This host requires TLS: set lockstep_tls_directory."
    # glusterd reads secure-access only when it starts, but its clients at each connection.
    is_pool_in_clear = "glusterd" in active and not os.path.exists("/var/lib/glusterd/secure-access")
    if params["has_tls"] and active and (not is_required or is_pool_in_clear):
        yield f"Requiring TLS would cut off {', '.join(active)}: run `lockstep stop mounts; lockstep stop daemons` on all hosts first."
    if params["has_tls"] and "gluster" in params["products"]:
        for path in glob.glob("/etc/ssl/glusterfs.*"):
            if not (os.path.islink(path) and os.readlink(path).startswith("/etc/lockstep/tls/")):
                yield f"{path} was not made by this role: move it away."


def obstacles(module, disabled, active):
    params = module.params
    if not params["has_package"] and not os.path.exists(PROGRAM):
        yield "Lockstep is not installed: set lockstep_package."
    for address in set(params["addresses"]):
        if not is_own(address):
            yield f"'{address}' is not an IPv4 address of this host: set lockstep_address and lockstep_client_address."
    for path in map(Path, params["files"]):
        if path.exists() and not path.read_text(errors="replace").startswith(params["marker"]):
            yield f"{path} was not written by this role: move it away."
    for product in disabled:
        found = ", ".join(traces(module, product, active))
        if found:
            yield f"The original {product} is in use ({found}): the role takes nothing over, see docs/takeover.md."
    yield from tls_obstacles(params, active)


def main():
    words = {"type": "list", "elements": "str", "required": True}
    switch = {"type": "bool", "required": True}
    module = AnsibleModule(
        dict(products=words, addresses=words, files=words, marker={"required": True}, has_package=switch, has_tls=switch),
        supports_check_mode=True,
    )
    disabled = sorted(set(module.params["products"]) - set(enabled_products(module)))
    active = [unit for units in UNITS.values() for unit in units if is_active(module, unit)]
    found = " ".join(obstacles(module, disabled, active))
    if found:
        module.fail_json(msg=found)
    module.exit_json(
        disabled_products=disabled,
        active_units=active,
        has_firewalld=is_active(module, "firewalld"),
        has_key=os.path.exists("/etc/corosync/authkey"),
    )


if __name__ == "__main__":
    main()
