#!/usr/bin/python
"""Creates, extends and starts a replicated GlusterFS volume, on the host of its first brick. Never removes a brick."""

from xml.etree import ElementTree

from ansible.module_utils.basic import AnsibleModule


def gluster(module, *words):
    return module.run_command(["/usr/bin/lockstep", "gluster", "--mode=script", *words], check_rc=True, expand_user_and_vars=False)[1]


def query(module, *words):
    return ElementTree.fromstring(gluster(module, "--xml", *words))


def option_text(value):
    """YAML reads an unquoted `on` as a boolean."""
    if isinstance(value, bool):
        return "on" if value else "off"
    return str(value)


def missing_steps(module):
    name, bricks, replicas = (module.params[key] for key in ("name", "bricks", "replicas"))
    volumes = query(module, "volume", "info").iter("volume")
    volume = next((found for found in volumes if found.findtext("name") == name), ElementTree.Element("volume"))
    present = [brick.findtext("name") for brick in volume.iter("brick")]
    if present and (set(present) - set(bricks) or volume.findtext("replicaCount") != str(replicas)):
        module.fail_json(
            msg=f"Volume {name} has {volume.findtext('replicaCount')} replicas on {', '.join(present)}. "
            "The role only adds bricks: correct the inventory, or change the volume with `gluster`."
        )
    added = [brick for brick in bricks if brick not in present]
    for brick in added:
        if brick != bricks[0]:
            yield ["peer", "probe", brick.split(":")[0]]
    if not present:
        yield ["volume", "create", name, "replica", str(replicas), *bricks]
    options = {option.findtext("name"): option.findtext("value") for option in volume.iter("option")}
    for key, value in module.params["options"].items():
        if options.get(key) != option_text(value):
            yield ["volume", "set", name, key, option_text(value)]
    if present and added:
        module.warn(f"`gluster volume rebalance {name} start` spreads the existing files over the new bricks.")
        yield ["volume", "add-brick", name, *added]
    if volume.findtext("statusStr") != "Started":
        yield ["volume", "start", name]


def main():
    module = AnsibleModule(
        dict(
            name={"required": True},
            bricks={"type": "list", "elements": "str", "required": True},
            replicas={"type": "int", "required": True},
            options={"type": "dict", "required": True},
        )
    )
    steps = list(missing_steps(module))
    for words in steps:
        gluster(module, *words)
    module.exit_json(changed=bool(steps), commands=[" ".join(words) for words in steps])


if __name__ == "__main__":
    main()
