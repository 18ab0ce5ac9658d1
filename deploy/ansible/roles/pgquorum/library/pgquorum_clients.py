"""An Ansible module that adds the missing networks and databases, on a database host. It removes nothing.

`pgquorum allow` and `pgquorum database create` find out what is missing, and add it. The module returns that as
`added`."""

from __future__ import annotations

import json
from typing import Any

from ansible.module_utils.basic import AnsibleModule  # type: ignore

DATABASE = {"name": {"required": True}, "owner": {}, "read_only_user": {}}


def pgquorum(module: AnsibleModule, command: str, *words: str) -> Any:
    """Returns the command's JSON result."""
    status, output, errors = module.run_command(["pgquorum", command, "--format=json", *words],
                                                expand_user_and_vars=False)
    if status != 0:
        module.fail_json(msg=f"pgquorum {command} failed: {errors or output}".strip())
    return json.loads(output)


def option_values(options: list[str], name: str) -> list[str]:
    """Of both --name VALUE and --name=VALUE."""
    return ([value for option, value in zip(options, options[1:]) if option == name]
            + [option.split("=", 1)[1] for option in options if option.startswith(f"{name}=")])


def database_command(database: dict[str, str]) -> list[str]:
    options = [f"--{key.replace('_', '-')}={value}" for key, value in database.items() if key != "name" and value]
    return ["database", *options, "--", "create", database["name"]]


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, argument_spec={
        "networks": {"type": "list", "elements": "str", "required": True},
        "databases": {"type": "list", "elements": "dict", "options": DATABASE, "required": True},
        "init_options": {"type": "list", "elements": "str", "required": True},
    })
    options = module.params["init_options"]
    networks = module.params["networks"] + option_values(options, "--allow")
    databases = module.params["databases"] + [{"name": name} for name in option_values(options, "--database") if name]
    commands = [["allow", "--", network] for network in networks] + [database_command(each) for each in databases]
    # All dry runs come first, so that a mistake in one entry changes nothing.
    needed = [command for command in commands if pgquorum(module, command[0], "--dry-run", *command[1:])["changed"]]
    if not module.check_mode:
        for command in needed:
            pgquorum(module, *command)
    module.exit_json(changed=bool(needed), added=[command[-1] for command in needed])


if __name__ == "__main__":
    main()
