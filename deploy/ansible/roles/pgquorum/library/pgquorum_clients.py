"""An Ansible module that adds the missing networks and databases, on a database host. It removes nothing.

`pgquorum allow` and `pgquorum database create` make the changes. They have no dry run, so this module finds out what is
missing. It returns that as `added`, and `supported`, which is false if the installed pgquorum lacks those commands."""

from __future__ import annotations

import ipaddress
import json
from collections.abc import Iterator
from typing import Any

from ansible.module_utils.basic import AnsibleModule  # type: ignore

OWNERS = "SELECT json_object_agg(datname, pg_get_userbyid(datdba)) FROM pg_database"
# `database create` grants all rights of a read-only user in one transaction, so this one stands for the others.
READERS = """SELECT coalesce(json_agg(pg_get_userbyid(grantee)), '[]')
    FROM pg_default_acl, aclexplode(defaclacl), pg_database
    WHERE datname = current_database() AND defaclrole = datdba AND defaclobjtype = 'r' AND privilege_type = 'SELECT'"""
DATABASE = {"name": {"required": True}, "owner": {}, "read_only_user": {}}


def pgquorum(module: AnsibleModule, *words: str, **environment: str) -> str:
    status, output, errors = module.run_command(["pgquorum", *words], environ_update=environment,
                                                expand_user_and_vars=False)
    if status != 0:
        module.fail_json(msg=f"pgquorum {words[0]} failed: {errors or output}".strip())
    return str(output)


def query(module: AnsibleModule, statement: str, **environment: str) -> Any:
    """A database is named by PGDATABASE, because psql can take an argument for a connection string."""
    return json.loads(pgquorum(module, "psql", "-XAt", "-c", statement, PGCLIENTENCODING="UTF8", **environment))


def option_values(options: list[str], name: str) -> list[str]:
    """Of both --name VALUE and --name=VALUE."""
    return ([value for option, value in zip(options, options[1:]) if option == name]
            + [option.split("=", 1)[1] for option in options if option.startswith(f"{name}=")])


def parse_network(text: str) -> str | None:
    try:
        return str(ipaddress.ip_network(text, strict=False))
    except ValueError:
        return None


def admitted_networks(module: AnsibleModule) -> list[str | None]:
    """Those with a rule for all roles and databases, as `pgquorum allow` counts them."""
    rules = json.loads(pgquorum(module, "state", "config")).get("postgresql", {}).get("pg_hba") or []
    return [parse_network(fields[3]) for fields in map(str.split, rules)
            if len(fields) >= 5 and fields[0] in ("host", "hostssl") and fields[1:3] == ["all", "all"]
            and fields[4] != "reject"]


def network_commands(module: AnsibleModule, networks: list[str]) -> Iterator[list[str]]:
    admitted = admitted_networks(module) if networks else []
    for text in networks:
        if parse_network(text) is None:
            module.fail_json(msg=f"expected a network such as 10.1.0.0/16, not '{text}'")
        if parse_network(text) not in admitted:
            yield ["allow", text]


def database_commands(module: AnsibleModule, databases: list[dict[str, str]]) -> Iterator[list[str]]:
    owners = query(module, OWNERS) if databases else {}
    for database in databases:
        name, owner, reader = database["name"], database.get("owner"), database.get("read_only_user")
        if owner and owners.get(name, owner) != owner:
            module.fail_json(msg=f"the database {name} belongs to {owners[name]}, not to {owner}. Correct "
                                 "pgquorum_databases, or change the owner with ALTER DATABASE")
        if name not in owners or (reader and reader not in query(module, READERS, PGDATABASE=name)):
            yield ["database", *([f"--owner={owner}"] if owner else []),
                   *([f"--read-only-user={reader}"] if reader else []), "--", "create", name]


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, argument_spec={
        "networks": {"type": "list", "elements": "str", "required": True},
        "databases": {"type": "list", "elements": "dict", "options": DATABASE, "required": True},
        "init_options": {"type": "list", "elements": "str", "required": True},
    })
    options = module.params["init_options"]
    networks = module.params["networks"] + option_values(options, "--allow")
    databases = module.params["databases"] + [{"name": name} for name in option_values(options, "--database") if name]
    if module.run_command(["pgquorum", "allow", "--help"])[0] != 0:
        module.exit_json(supported=False, added=[])
    commands = [*network_commands(module, networks), *database_commands(module, databases)]
    if not module.check_mode:
        for command in commands:
            pgquorum(module, *command)
    module.exit_json(changed=bool(commands), supported=True, added=[command[-1] for command in commands])


if __name__ == "__main__":
    main()
