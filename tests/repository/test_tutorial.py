"""Types the commands of docs/tutorial.md into three terminals, and compares their output with the page.

PROGRAMS may name the directory that contains both programs. SEED chooses the member that is killed.

The text before a block tells the test what it tells the reader:

  "terminal N"                    this block and the following ones belong to that terminal
  "Press Ctrl-C in terminal N"    interrupts the command that runs there
  "Repeat the command until"      the last command only reads, and the reader waits until it prints this block

An `sh` block contains one command on each line. A `text` block is everything that the terminal has printed since its
last `text` block, and `...` stands for any lines. Commands without a `text` block must print nothing.
"""

import contextlib
import difflib
import os
import pty
import random
import re
import select
import signal
import socket
import tempfile
import termios
import time
from collections.abc import Mapping
from pathlib import Path

import pytest
from framework.commands import command
from framework.machine import ROOT
from framework.pages import Block, Page, replaced
from framework.ports import free_port
from framework.waiting import DEADLINE_SECONDS, until

PAGE = "tutorial.md"
MEMBERS = ["store-1", "store-2", "store-3"]
# As on the page. Each member has three ports, and those of the next member are higher by ten.
CLONE = "/home/you/metastore"
FIRST_PORT = 2379
PORT_OFFSETS = [10 * member + use for member in range(3) for use in range(3)]
RUN_UNTIL_CTRL_C = ("make run", "etcdctl watch")

# No line editor and no startup files. The prompt contains the status of the last command.
SHELLS = {
    "bash": (["bash", "--norc", "--noediting", "-i"], "<status $?>"),
    "zsh": (["zsh", "--no-rcs", "--no-zle", "--no-prompt-sp", "--no-prompt-cr", "-i"], "<status %?>"),
}
PROMPT = re.compile(r"<status (\d+)>")

VARYING = {
    r"\b[0-9a-f]{12,16}\b": "ID",
    r" +\d{4}-\d\d-\d\d[T ][\d:.]+(Z| UTC)": " TIME",
    r"\b([\d.]+ ?(µs|ms|s|min)\b ?)+(?=ago|$)": "DURATION ",
    # A member that has not synced or answered a ping yet lacks these figures.
    r"(?<=, )(sync|round trip) [\d.]+ (µs|ms|s), ": "",
    r"(?<=, )\d+\.\d+\.\d+(?=,)": "VERSION",
    # A backup contains RocksDB's files, whose sizes depend on ids, times and the member's past.
    r"[\d.]+ KiB": "SIZE",
}


class Terminal:
    """An interactive shell on a pseudo-terminal, so that job control, Ctrl-C and progress bars work as for a reader."""

    def __init__(self, shell: str, directory: Path, variables: Mapping[str, str]) -> None:
        words, prompt = SHELLS[shell]
        self.pid, self.device = pty.fork()
        if self.pid == 0:
            try:
                modes = termios.tcgetattr(0)
                modes[3] &= ~termios.ECHO
                termios.tcsetattr(0, termios.TCSANOW, modes)
                termios.tcsetwinsize(0, (24, 120))
                # A job in the background inherits an ignored Ctrl-C, and Python ignores SIGPIPE.
                signal.signal(signal.SIGINT, signal.SIG_DFL)
                signal.signal(signal.SIGPIPE, signal.SIG_DFL)
                os.chdir(directory)
                os.execvpe(words[0], words, {**variables, "PS1": prompt})
            finally:
                os._exit(127)
        self.unread = b""
        self.last_command = ""
        self.is_busy = False
        self.status = self.wait_for_prompt()

    def type(self, line: str) -> None:
        assert not self.is_busy, f"`{self.last_command}` still runs in the terminal of `{line}`"
        self.last_command = line
        os.write(self.device, f"{line}\n".encode())
        self.is_busy = line.startswith(RUN_UNTIL_CTRL_C)
        self.status = 0 if self.is_busy else self.wait_for_prompt()

    def interrupt(self) -> None:
        assert self.is_busy, "nothing runs in the terminal of Ctrl-C"
        self.unread = b""
        os.write(self.device, b"\x03")
        self.wait_for_prompt()
        self.is_busy = False

    def wait_for_prompt(self) -> int:
        deadline = time.monotonic() + DEADLINE_SECONDS
        while not (prompt := PROMPT.search(self.unread.decode(errors="replace"))):
            assert self.receive(deadline), f"`{self.last_command}` has not ended:\n{self.screen()}"
        self.unread = self.unread.replace(prompt[0].encode(), b"", 1)
        return int(prompt[1])

    def receive(self, deadline: float) -> bool:
        """Waits for more output. Returns false at the deadline."""
        remaining = deadline - time.monotonic()
        if remaining <= 0 or not select.select([self.device], [], [], remaining)[0]:
            return False
        self.unread += os.read(self.device, 65536)
        return True

    def screen(self) -> str:
        """The unread output, without colours, erased progress bars, and the shell's notices about jobs."""
        text = self.unread.decode(errors="replace").replace("\r\n", "\n")
        text = re.sub(r"^.*\r\x1b\[2K", "", text, flags=re.MULTILINE)
        text = re.sub(r"\x1b\[[\d;]*m", "", text)
        return re.sub(r"^\[\d+\].*\n", "", text, flags=re.MULTILINE)

    def close(self) -> None:
        os.close(self.device)
        os.kill(self.pid, signal.SIGKILL)
        os.waitpid(self.pid, 0)


class Reader:
    """Follows the page with free ports, and with `leader` as the member to kill."""

    def __init__(self, terminals: list[Terminal], clone: Path, first_port: int, leader: str, etcdctl: Path) -> None:
        self.terminals = terminals
        self.terminal = terminals[0]
        self.first_port = first_port
        self.leader = leader
        self.etcdctl = etcdctl
        self.ports = {f"127.0.0.1:{FIRST_PORT + it}": f"127.0.0.1:{first_port + it}" for it in PORT_OFFSETS}
        # On the page, store-3 is killed, and the reader looks at the page of store-1.
        shown, other = (member for member in MEMBERS if member != leader)
        shown_url = f"http://127.0.0.1:{first_port + 10 * MEMBERS.index(shown) + 2}/\n"
        self.as_on_page = {ours: theirs for theirs, ours in self.ports.items()} | {
            str(clone): CLONE,
            shown_url: f"http://127.0.0.1:{FIRST_PORT + 2}/\n",
            shown: "store-1",
            other: "store-2",
            leader: "store-3",
        }

    def follow(self, block: Block) -> None:
        assert block.language in ("sh", "text"), "a block is neither sh nor text"
        prose = " ".join(block.prose.split())
        is_repeated = "Repeat the command until" in prose
        if block.language == "sh":
            self.check_silence()
        for interrupts, number in re.findall(r"(Press Ctrl-C in )?terminal (\d)", prose):
            self.terminal = self.terminals[int(number) - 1]
            if interrupts:
                self.terminal.interrupt()
        if block.language == "sh":
            self.run(block.text)
        elif is_repeated:
            until(lambda: self.is_shown_or_repeat(block.text), "the command prints what the page shows")
        else:
            self.expect(block.text)

    def run(self, commands: str) -> None:
        for line in commands.splitlines():
            if line.startswith("leader="):
                self.move_leader()
            self.check_status()
            addresses = re.findall(r"127\.0\.0\.1:\d+", line)
            assert set(addresses) <= set(self.ports), f"`{line}` would reach a port that is not ours"
            self.terminal.type(replaced(line, self.ports))

    def expect(self, expected: str) -> None:
        terminal = self.terminal
        deadline = time.monotonic() + DEADLINE_SECONDS
        while terminal.is_busy and self.difference(expected) and not PROMPT.search(terminal.screen()):
            if not terminal.receive(deadline):
                break
        self.check_status()
        difference = self.difference(expected)
        assert not difference, difference
        terminal.unread = b""

    def is_shown_or_repeat(self, expected: str) -> bool:
        try:
            self.expect(expected)
        except AssertionError:
            self.terminal.unread = b""
            self.terminal.type(self.terminal.last_command)
            raise
        return True

    def check_status(self) -> None:
        terminal = self.terminal
        assert not terminal.status, f"`{terminal.last_command}` exits with {terminal.status}:\n{terminal.screen()}"

    def check_silence(self) -> None:
        self.check_status()
        terminal = self.terminal
        output = terminal.screen().strip()
        assert terminal.is_busy or not output, f"the page omits what `{terminal.last_command}` prints:\n{output}"

    def difference(self, expected: str) -> str:
        """Empty if the terminal shows what the page does."""
        wanted = comparable(expected)
        found = comparable(replaced(self.terminal.screen(), self.as_on_page))
        pattern = "".join(r"(.*\n)*" if line == "...\n" else re.escape(line) for line in wanted)
        if re.fullmatch(pattern, "".join(found)):
            return ""
        return "\n" + "".join(difflib.unified_diff(wanted, found, PAGE, self.terminal.last_command))

    def move_leader(self) -> None:
        """Not a step of the page: elections favour one member, but the steps must work with any leader."""
        endpoints = ",".join(f"127.0.0.1:{self.first_port + it}" for it in (0, 10, 20))
        etcdctl = [self.etcdctl, f"--endpoints={endpoints}", f"--command-timeout={DEADLINE_SECONDS}s"]
        members = command(*etcdctl, "member", "list", variables={})
        (member_id,) = re.findall(rf"^(\w+), started, {self.leader},", members, re.MULTILINE)
        command(*etcdctl, "move-leader", member_id, variables={})
        curl = ["curl", "--silent", "--noproxy", "*", f"127.0.0.1:{self.first_port + 2}"]
        until(lambda: re.search(rf"{self.leader} +leader,", command(*curl)), f"{self.leader} is the leader")


def comparable(output: str) -> list[str]:
    """The lines of `output`, without what differs between two runs."""
    output = re.sub(r"\n {4,}", " ", output.strip())
    for pattern, name in VARYING.items():
        output = re.sub(pattern, name, output, flags=re.MULTILINE)
    # Either survivor may win the election.
    if re.search(r"^  store-2 +leader,", output, re.MULTILINE):
        output = re.sub(r"^(  store-1 +)follower,", r"\1leader,", output, flags=re.MULTILINE)
        output = re.sub(r"^(  store-2 +)leader,", r"\1follower,", output, flags=re.MULTILINE)
    lines = [f"{line}\n" for line in output.splitlines()]
    # The order of the members depends on which one was killed, or responds first.
    is_member = re.compile(r"  store-\d |127\.0\.0\.1:\d+ is ").match
    members = iter(sorted(filter(is_member, lines)))
    return [next(members) if is_member(line) else line for line in lines]


def free_first_port() -> int:
    while True:
        first = free_port()
        with contextlib.suppress(OSError):
            for offset in PORT_OFFSETS:
                socket.create_server(("127.0.0.1", first + offset)).close()
            return first


def make_clone(clone: Path, programs: Path) -> None:
    """Links what the page uses of a clone, so that its data-cluster is not that of the checkout."""
    (clone / "target").mkdir(parents=True)
    (clone / "target/debug").symlink_to(programs)
    for name in ("Makefile", ".ci"):
        (clone / name).symlink_to(ROOT / name)


def environment(scratch: Path, programs: Path, etcdctl: Path, first_port: int) -> dict[str, str]:
    # `make run` checks that Rust and libclang are installed.
    inherited = ("HOME", "CARGO_HOME", "RUSTUP_HOME", "RUSTUP_TOOLCHAIN", "LIBCLANG_PATH")
    return {name: os.environ[name] for name in inherited if name in os.environ} | {
        "PATH": f"{etcdctl.parent}:{os.environ['PATH']}",
        "TERM": "xterm",
        "HISTFILE": "",
        "TMPDIR": str(scratch),
        "PROGRAMS": str(programs),
        "FIRST_PORT": str(first_port),
        # On a busy machine, the defaults would end a slow request, or depose a slow leader.
        "ETCDCTL_COMMAND_TIMEOUT": "60s",
        "ETCDCTL_DIAL_TIMEOUT": "60s",
        "METASTORE_ELECTION_TIMEOUT": "5s",
    }


def processes(scratch: Path) -> set[int]:
    """Those that the terminals have started. Core and the sidecar have sessions of their own, but inherit TMPDIR."""
    found = set()
    for file in Path("/proc").glob("[0-9]*/environ"):
        with contextlib.suppress(OSError):
            if f"TMPDIR={scratch}".encode() in file.read_bytes().split(b"\0"):
                found.add(int(file.parent.name))
    return found


def kill_processes(scratch: Path) -> bool:
    """Returns true if none was left."""
    left = processes(scratch)
    for pid in left:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    return not left


@pytest.mark.parametrize(
    "shell",
    [
        pytest.param("bash", id="default", marks=pytest.mark.gate),
        pytest.param("zsh", marks=[pytest.mark.extended, pytest.mark.named]),
    ],
)
def test_tutorial(shell, etcd_tools, request):
    programs = Path(os.environ.get("PROGRAMS") or request.getfixturevalue("programs")).resolve()
    assert (programs / "metastore-core").exists(), f"{programs} contains no metastore-core"
    etcdctl = etcd_tools / "etcdctl"
    seed = os.environ.get("SEED") or str(random.getrandbits(30))
    leader = random.Random(seed).choice(MEMBERS)
    print(f"SEED={seed} makes {leader} the leader")

    with contextlib.ExitStack() as cleanup:
        scratch = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="tutorial-"))).resolve()
        cleanup.callback(until, lambda: kill_processes(scratch), "all processes have ended")
        clone = scratch / "metastore"
        make_clone(clone, programs)
        first_port = free_first_port()
        variables = environment(scratch, programs, etcdctl.resolve(), first_port)
        terminals = [cleanup.enter_context(contextlib.closing(Terminal(shell, clone, variables))) for _ in range(3)]
        reader = Reader(terminals, clone, first_port, leader, etcdctl)
        for block in Page(PAGE).all_blocks():
            try:
                reader.follow(block)
            except AssertionError as error:
                pytest.fail(f'docs/{PAGE}, "{block.heading}": {error}', pytrace=False)
        reader.check_silence()

        left = processes(scratch) - {terminal.pid for terminal in terminals}
        assert not left, f"the page leaves the processes {left}"
        files = sorted(file.name for file in [*scratch.iterdir(), *clone.iterdir()])
        assert files == [".ci", "Makefile", "metastore", "target"], f"the page leaves files: {files}"
