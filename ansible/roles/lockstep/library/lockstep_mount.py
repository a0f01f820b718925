#!/usr/bin/python
"""Adds a file system to /etc/fstab and mounts it. Fails instead of hiding files or replacing another entry."""

import os
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

FSTAB = Path("/etc/fstab")


def is_entry_of(path, line):
    words = line.split()
    return len(words) > 1 and not words[0].startswith("#") and os.path.normpath(words[1]) == path


def write_fstab(module, lines):
    staged = Path(module.tmpdir, "fstab")
    staged.write_text("\n".join(lines) + "\n", errors="surrogateescape")
    module.atomic_move(str(staged), str(FSTAB.resolve()))
    module.run_command(["systemctl", "daemon-reload"], check_rc=True)


def merged_options(wanted: str, entries: list) -> str:
    """Keeps the options that an administrator has added to the line."""
    own = wanted.split(",")
    names = {option.split("=")[0] for option in own}
    present = [option for line in entries[:1] for field in line.split()[3:4] for option in field.split(",")]
    return ",".join(own + [option for option in present if option.split("=")[0] not in names])


def main():
    required = {"required": True}
    # Options without which the mount must not be used.
    needs = {"type": "list", "elements": "str", "default": []}
    # `alias` is another name of the source. An entry that has it gets the source instead.
    module = AnsibleModule(
        dict(path=required, source=required, alias={}, file_system=required, options={"default": "defaults"}, needs=needs),
        supports_check_mode=True,
    )
    path, source = os.path.normpath(module.params["path"]), module.params["source"]
    if not os.path.isabs(path) or len(path.split()) != 1:
        module.fail_json(msg=f"The mount point '{path}' must be an absolute path without spaces.")
    lines = FSTAB.read_text(errors="surrogateescape").splitlines() if FSTAB.exists() else []
    entries = [line for line in lines if is_entry_of(path, line)]
    for line in entries:
        if line.split()[0] not in (source, module.params["alias"]):
            module.fail_json(msg=f"{FSTAB} mounts {line.split()[0]} on {path}: remove that line, or choose another mount point.")
    findmnt = ["findmnt", "--mountpoint", path]
    is_mounted = module.run_command(findmnt + ["--source", source])[0] == 0
    if not is_mounted and (module.run_command(findmnt)[0] == 0 or os.path.isfile(path) or any(Path(path).glob("*"))):
        module.fail_json(msg=f"A mount would hide what is in {path}: move that away, or choose another mount point.")
    lacking = [name for name in module.params["needs"] if name not in merged_options("defaults", entries).split(",")]
    if is_mounted and lacking:
        module.fail_json(msg=f"{path} is mounted without {','.join(lacking)}: unmount it, and run the role again.")
    options = merged_options(",".join([module.params["options"], *module.params["needs"]]), entries)
    entry = f"{source} {path} {module.params['file_system']} {options} 0 0"
    wanted = [entry if line in entries else line for line in lines] if entries else lines + [entry]
    if not module.check_mode:
        # Only what can be mounted is entered, so that a failure cannot block the next boot.
        if not is_mounted:
            os.makedirs(path, exist_ok=True)
            mount = ["mount", "-t", module.params["file_system"], "-o", options, source, path]
            module.run_command(mount, check_rc=True)
        if wanted != lines:
            write_fstab(module, wanted)
    module.exit_json(changed=wanted != lines or not is_mounted)


if __name__ == "__main__":
    main()
