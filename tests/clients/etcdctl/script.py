"""Files of commands: reading them, and running them against one server."""

import base64
import json
import os
import re
import shlex
import subprocess
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path

from clients.etcdctl.normalise import normalise

FORMATS = ("simple", "json", "fields")
COMMAND_S = 20
# The value that ends a watch, with all that each format prints of its event.
_END_OF_WATCH = re.compile(rb'^(the end|.*"%s".*|"Value" : "the end"\n"Lease" : \d+)\n' % base64.b64encode(b"the end"), re.MULTILINE)


@dataclass
class Command:
    section: str
    place: str  # file and line
    text: str
    verb: str = "run"  # run, start, finish; in a cluster also until, launch, kill
    name: str = ""  # of the background watch, of the lease to remember, or of the member; or the text to wait for
    stdin: list[str] = field(default_factory=list)


@dataclass
class Record:
    """What one command printed: raw, and the names to normalise it with."""

    command: Command
    code: int
    stdout: str
    stderr: str
    names: dict[str, str]

    def shown(self):
        is_watch = self.command.verb == "finish" or self.command.text.startswith("watch")
        out, err = (normalise(text, self.names, is_watch) for text in (self.stdout, self.stderr))
        stdin = "".join(f"| {line}\n" for line in self.command.stdin)
        return f"$ {self.command.text}   ({self.command.place})\n{stdin}{out}{err}exit {self.code}\n"


def read(path):
    commands, section = [], ""
    for number, line in enumerate(Path(path).read_text().splitlines(), 1):
        if line.startswith("|"):
            commands[-1].stdin.append(line[2:])
        elif title := re.fullmatch(r"\[(.+)\]", line):
            section = title[1]
        elif line and not line.startswith("#"):
            commands.append(_command(section, f"{Path(path).name}:{number}", line))
    return commands


def _command(section, place, line):
    if begun := re.fullmatch(r"(start|until) (\w+): (.+)", line):
        return Command(section, place, begun[3], begun[1], begun[2])
    if named := re.fullmatch(r"(finish|launch|kill) (\w+)", line):
        return Command(section, place, line, named[1], named[2])
    if granted := re.fullmatch(r"(.+) -> (\w+)", line):
        return Command(section, place, granted[1], "run", granted[2])
    return Command(section, place, line)


class Runner:
    """Runs commands against one server, in one output format, and keeps what it must remember between them."""

    def __init__(self, etcdctl, server, output):
        self.server, self.output = server, output
        self.base = [str(etcdctl), f"--endpoints={server.endpoint}"]
        if server.certificate:
            self.base.append(f"--cacert={server.certificate}")
        # What {NAME} in a command stands for.
        self.words = {}
        self.names = self._identity()
        self.watches, self.section, self.revision = {}, None, 0

    def run(self, commands):
        try:
            return [record for each in commands if (record := self._one(each))]
        finally:
            for watch in self.watches.values():
                watch.process.kill()

    def _one(self, command):
        self.server.check_alive()
        if command.section != self.section:
            self.section = command.section
            self._quiet("del", "", "--prefix")
            self.revision = self._header("get", "no-such-key")["revision"]
        if command.verb == "finish":
            return self._record(command, *self.watches.pop(command.name).finish())
        arguments = self.base + ["-w", self.output] + self._arguments(command.text)
        if command.text.startswith("watch"):
            watch = _Watch(arguments)
            if command.verb == "start":
                self.watches[command.name] = watch
                return None
            return self._record(command, *watch.finish())
        stdin = "".join(self._substitute(line) + "\n" for line in command.stdin)
        done = call(arguments, stdin.encode())
        if command.name and command.verb == "run":
            self._remember_lease(command.name, done[1])
        return self._record(command, *done)

    def _record(self, command, code, stdout, stderr):
        return Record(command, code, _text(stdout), _text(stderr), dict(self.names))

    def _arguments(self, text):
        return [_bytes(self._substitute(word)) for word in shlex.split(text)]

    def _substitute(self, text):
        text = re.sub(r"\{rev([+-]\d+)?\}", lambda m: str(self.revision + int(m[1] or 0)), text)
        return re.sub(r"\{(\w+)\}", lambda m: self.words.get(m[1], m[0]), text)

    def _remember_lease(self, name, stdout):
        printed = re.search(rb'^lease ([0-9a-f]{16}) |"ID" ?: ?(\d+)', stdout)
        if printed is None:
            printed = re.search(rb'"ID" ?: ?(\d+)()', stdout)
        if printed is None:
            self.words[name] = "0"
            return
        lease = int(printed[1], 16) if printed[0].startswith(b"lease") else int(printed[1] or printed[2])
        self.words[name] = f"{lease:x}"
        self.names |= {str(lease): f"<lease {name}>", f"{lease:016x}": f"<lease {name}>", f"{lease:x}": f"<lease {name}>"}

    def _identity(self):
        header = self._header("get", "no-such-key")
        members = self._json("member", "list")["members"]
        names = self._named(header["cluster_id"], "cluster") | self._named(header["member_id"], "member")
        names[self.server.endpoint] = "<client url>"
        return names | {url: "<peer url>" for member in members for url in member["peerURLs"]}

    def _named(self, number, kind):
        """An id in each form in which it is printed."""
        if number < 1 << 32:
            raise AssertionError(f"{self.server.label}: {kind} id {number} is too small to tell from other numbers")
        return {form: f"<{kind}>" for form in (str(number), f"{number:x}", f"{number:016x}")}

    def _header(self, *arguments):
        return self._json(*arguments)["header"]

    def _json(self, *arguments):
        return json.loads(self._quiet("-w", "json", *arguments))

    def _quiet(self, *arguments):
        code, stdout, stderr = call(self.base + list(arguments), b"")
        if code:
            raise AssertionError(f"{self.server.label}: {' '.join(arguments)}: {_text(stderr)}\n{self.server.log_tail()}")
        return stdout


class _Watch:
    """A running `etcdctl watch`, whose output goes to files so that it never waits for us."""

    def __init__(self, arguments):
        self.out, self.err = tempfile.TemporaryFile(), tempfile.TemporaryFile()
        self.process = subprocess.Popen(arguments, stdin=subprocess.DEVNULL, stdout=self.out, stderr=self.err)

    def finish(self):
        deadline = time.monotonic() + COMMAND_S
        while self.process.poll() is None and time.monotonic() < deadline:
            if _END_OF_WATCH.search(self._read(self.out)):
                return self._stop("saw the end")
            time.sleep(0.02)
        return self._stop("ended by itself" if self.process.returncode is not None else "gave up waiting")

    def _stop(self, how):
        code = self.process.poll()
        if code is None:
            self.process.kill()
            self.process.wait()
            code = 0
        out, err = self._read(self.out), self._read(self.err)
        self.out.close()
        self.err.close()
        return code, out, err + f"[{how}]\n".encode()

    @staticmethod
    def _read(file):
        """Never by `seek`: etcdctl writes through the same open file, and so at the same place."""
        return os.pread(file.fileno(), os.fstat(file.fileno()).st_size, 0)


def call(arguments, stdin, limit_s=COMMAND_S):
    try:
        done = subprocess.run(arguments, input=stdin, capture_output=True, timeout=limit_s)
    except subprocess.TimeoutExpired as late:
        return 124, late.stdout or b"", (late.stderr or b"") + f"[no end within {limit_s} s]\n".encode()
    return done.returncode, done.stdout, done.stderr


def _bytes(word):
    r"""'\xNN' in a word is that byte."""
    return re.sub(rb"\\x([0-9a-f]{2})", lambda m: bytes.fromhex(m[1].decode()), word.encode())


def _text(raw):
    return raw.decode(errors="backslashreplace")
