#!/usr/bin/python
"""Has firewalld accept each [ADDRESS, PORTS/PROTOCOL] of `rules`, now and permanently.

The rules go into all active zones, since each names its source. A reload would drop other programs' runtime rules.
"""

from ansible.module_utils.basic import AnsibleModule


def firewall(module, *words):
    return module.run_command(["firewall-cmd", *words], check_rc=True)[1].splitlines()


def rich_rule(address, service):
    ports, protocol = service.split("/")
    return f'rule family="ipv4" source address="{address}" port port="{ports}" protocol="{protocol}" accept'


def main():
    module = AnsibleModule(dict(rules={"type": "list", "elements": "raw", "required": True}))
    wanted = {rich_rule(*rule) for rule in module.params["rules"]}
    listing = firewall(module, "--get-active-zones") + firewall(module, "--get-default-zone")
    changed = False
    for zone in {line.split()[0] for line in listing if line[:1].strip()}:
        for scope in ([f"--zone={zone}"], [f"--zone={zone}", "--permanent"]):
            missing = sorted(wanted - set(firewall(module, *scope, "--list-rich-rules")))
            if missing:
                firewall(module, *scope, *(f"--add-rich-rule={rule}" for rule in missing))
                changed = True
    module.exit_json(changed=changed)


if __name__ == "__main__":
    main()
