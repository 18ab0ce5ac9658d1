"""The help, and the checking of arguments and the completion, which follow from the same tables."""

import functools
import re
import shlex
import subprocess

import pytest

from lab.cluster import BINARY

pytestmark = pytest.mark.gate
USAGE = 2


def pgquorum(*words):
    return subprocess.run([BINARY, *words], stdin=subprocess.DEVNULL, capture_output=True, text=True, env={})


def help_of(*words):
    done = pgquorum("help", *words)
    assert done.returncode == 0, done
    return done.stdout


def names(text):
    return re.findall(r"^  ([a-z][\w-]*) ", text, re.M)


def section(text, heading):
    return text.partition(f"\n{heading}\n")[2].split("\n\n")[0]


@functools.cache
def subcommands():
    return [(command, name) for command in names(help_of("--all"))
            for name in names(section(help_of(command), "Subcommands:"))]


def without_cluster(line):
    """Stops at the missing file, which is after the arguments have been checked."""
    return pgquorum("-c", "/nonexistent/pgquorum.yml", *shlex.split(line))


def test_the_first_screen_is_short_and_leads_to_the_rest():
    short, everything = pgquorum("--help").stdout, help_of("--all")
    assert 15 <= len(names(short)) <= 22 and {"init", "status", "info", "restore"} <= set(names(short))
    assert set(names(short)) | {"takeover", "raft", "topology"} <= set(names(everything))
    assert "help --all" in short and "The manual: https://HOST:8008/docs/" in short


def test_each_subcommand_has_its_own_help():
    manual = pgquorum("manual").stdout.replace("\\-", "-")
    assert len([name for command, name in subcommands() if command == "restore"]) == 10
    for command, name in subcommands():
        text = help_of(command, name)
        assert text.startswith(f"Usage: pgquorum {command} {name} [OPTIONS]") and "Subcommands:" not in text
        assert pgquorum(command, name, "--help").stdout == text
        assert f"\n.SS {command} {name} [OPTIONS]" in manual
        assert max(map(len, text.splitlines())) <= 110
    assert "--dbname" in help_of("restore", "table") and "--since" not in help_of("restore", "table")


def test_each_subcommand_runs():
    """A row without a function would end in an assertion. The container's subcommands read no file."""
    for command, name in subcommands():
        required = re.match(r"Usage: .*\[OPTIONS\]( [A-Z])?", help_of(command, name))[1]
        if command != "container":
            done = without_cluster(f"{command} {name} {'x' if required else ''}")
            assert done.returncode in (1, USAGE) and "Error: " in done.stderr, done


@pytest.mark.parametrize("line, error", [
    ("restore table t --since today", "--since is an option of `restore find`."),
    ("restore --since today table t", "--since is an option of `restore find`."),
    ("restore --to latest --table t", "--table is an option of `restore dump`."),
    ("restore status --switch", "--switch is an option of `restore` without a subcommand."),
    ("backup now --keep 3d", "--keep is an option of `backup setup`."),
    ("restore find --sinse today", "Did you mean --since?"),
    ("restore tabel t", "Did you mean 'table'?"),
    ("help restore tabel", "Did you mean 'table'?"),
    ("help status now", "this command has none"),
    ("backup", "Expected setup, now, list or verify."),
    ("raft backup", "Missing argument 'FILE'."),
    ("restore table", "Missing argument 'NAME'."),
    ("restore undo now", "unexpected extra argument (now)"),
    ("notify url https://example.com/hidden", "A URL is a secret"),
    ("notify https://example.com/hidden", "Expected url, mail"),
])
def test_wrong_arguments_are_refused(line, error):
    done = without_cluster(line)
    assert done.returncode == USAGE and error in done.stderr and "hidden" not in done.stderr, done


@pytest.mark.parametrize("line", [
    "backup now --full --force -f json", "backup list --force", "backup setup --stanza x --s3-ca-file f --force",
    "certificate remove --force --format json", "database import --finish --dbname x --format json",
    "reserve -f json", "reserve release --force", "restore --dbname app table orders --to latest --new-directory",
    "restore --to latest --member n3 --new-directory --switch --force -f json", "restore cancel --force",
    "restore dump --dbname app --table a -t b -- --create", "restore status -f json --force",
    "slots main -f json --group 0", "slots check cdc --lsn 0/1 --generation 2 -f json", "token list -f json",
    "upgrade --to 18 --check -y", "upgrade finish --yes", "upgrade status -f json", "vip remove --site a --force",
    "raft reseed --force", "raft restore f --force", "health may-stop --timeout 5", "notify url --ca-file /f -f json",
])
def test_the_lines_of_the_last_release_are_accepted(line):
    done = without_cluster(line)
    assert done.returncode == 1 and "Usage:" not in done.stderr, done


@pytest.mark.parametrize("command", [
    "failover", "takeover", "recover", "resume", "switchover", "reboot", "restart", "reinit", "remove", "leave",
    "demote-cluster", "promote-cluster", "restore", "restore switch", "restore undo", "restore finish", "backup setup",
    "upgrade rollback", "upgrade cancel", "upgrade finish", "raft reseed", "raft restore",
])
def test_the_help_says_what_can_be_lost(command):
    assert section(help_of(*command.split()), "Can lose:").strip()


def test_the_help_says_which_command_to_choose():
    for command in ("failover", "takeover", "recover"):
        assert {"failover", "takeover", "recover"} <= set(re.findall(r"`(\w+)`", help_of(command)))
    assert "`resume --one-disk` lets them complete" in " ".join(help_of("resume").split())


def completions(line):
    script = f"""{pgquorum("completion").stdout}
        COMP_WORDS=({line}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1)); _pgquorum; echo "${{COMPREPLY[@]}}" """
    return subprocess.run(["bash", "-c", script], capture_output=True, text=True).stdout.split()


def test_completion():
    assert completions("pgquorum resto") == ["restore"]
    assert completions("pgquorum restore f") == ["find", "finish"]
    assert completions("pgquorum restore --s") == ["--switch"]
    assert completions("pgquorum -k restore --dbname app find --s") == ["--since"]
    assert completions("pgquorum raft backup --a") == []
