#!/usr/bin/python
"""Fails unless a disk is blank or holds what the role put there. With `format_with`, formats a blank one."""

import json
import os
import shlex
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

# Encrypted disks and databases may have no signature, so this much must be zero at each end of a blank disk.
EDGE_BYTES = 4 << 20


def signatures(module, path):
    # Daemons write past the device's page cache.
    module.run_command(["blockdev", "--flushbufs", path], check_rc=True)
    listing = module.run_command(["wipefs", "--no-act", "--json", path], check_rc=True)[1]
    return {found["type"]: found for found in json.loads(listing.strip() or "{}").get("signatures", [])}


def is_zero_at_edges(path, is_mirror):
    # O_EXCL fails on a device that is in use.
    with os.fdopen(os.open(path, os.O_RDONLY | os.O_EXCL), "rb") as disk:
        if any(disk.read(EDGE_BYTES)):
            return False
        disk.seek(-EDGE_BYTES, os.SEEK_END)
        # A mirror's end lies before its metadata, where the backing disk was not required to be zero.
        return is_mirror or not any(disk.read())


def is_ours(params, found):
    kind = params["file_system"]
    if params["resource_file"]:
        # Another mirror's disk could become the target of a resync.
        resource = Path(params["resource_file"])
        entry = f'on {params["node"]} {{ disk "{params["path"]}";'
        return set(found) - {kind} == {"drbd"} and resource.exists() and entry in resource.read_text()
    return set(found) == {kind} and params["label"] in (None, found[kind]["label"])


def mount_source(path, uuid):
    """A snapshot of a logical volume can have its UUID, so only the name is safe for /etc/fstab."""
    number = os.stat(path).st_rdev
    mapping = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}/dm")
    if mapping.exists() and (mapping / "uuid").read_text().startswith("LVM-"):
        return "/dev/mapper/" + (mapping / "name").read_text().strip()
    return f"UUID={uuid}"


def main():
    module = AnsibleModule(
        dict(path={"required": True}, file_system={"required": True}, label={}, resource_file={}, node={}, format_with={}),
        supports_check_mode=True,
    )
    path, kind, command = (module.params[name] for name in ("path", "file_system", "format_with"))
    if not Path(path).is_block_device():
        module.fail_json(msg=f"{path} is not a block device: name a disk, a partition or a logical volume.")
    found = signatures(module, path)
    try:
        is_blank = not found and is_zero_at_edges(path, path.startswith("/dev/drbd") and not module.params["label"])
    except OSError as error:
        module.fail_json(msg=f"Cannot examine {path}: {error.strerror}.")
    if not is_blank and not is_ours(module.params, found):
        contents = " and ".join(sorted(found)) or "data without a signature"
        module.fail_json(msg=f"{path} holds {contents}, and the role never overwrites data: choose a blank disk, or erase this one.")
    changed = is_blank and bool(command)
    if changed and not module.check_mode:
        module.run_command(shlex.split(command) + [path], check_rc=True)
        found = signatures(module, path)
    uuid = found.get(kind, {}).get("uuid") or ""
    module.exit_json(
        changed=changed,
        is_blank=is_blank,
        has_file_system=kind in found,
        uuid=uuid,
        source=mount_source(path, uuid),
        number=os.stat(path).st_rdev,
    )


if __name__ == "__main__":
    main()
