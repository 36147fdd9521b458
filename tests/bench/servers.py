"""The servers that are measured, and the load generator: started on loopback with data of their own, ended by pid."""
import contextlib
import json
import os
import pathlib
import resource
import shlex
import shutil
import signal
import subprocess
import sys
import time

from ports import free_port  # a link to tests/framework/ports.py

START_LIMIT_S = 60
STOP_LIMIT_S = 60
LOAD_LIMIT_S = 300
ETCD_QUOTA_BYTES = 32 << 30

# A run during which other processes took more than this part of the machine is repeated, this often at most,
DISTURBED = 0.15
REPEATS = 2
# and only while there is patience left: seconds, for all waiting for a quiet machine and all repeats together.
patience = 300.0

CORE = pathlib.Path(os.environ.get("METASTORE_CORE_BIN") or "metastore-core").absolute()
SIDECAR = pathlib.Path(os.environ.get("METASTORE_SIDECAR_BIN") or CORE.with_name("metastore-sidecar")).absolute()
LOAD = pathlib.Path(os.environ.get("METASTORE_LOAD_BIN") or CORE.with_name("metastore-load")).absolute()

running = []  # everything started and not yet ended
disturbances = []  # the part of the machine that others took, for each measured run


class Failed(Exception):
    pass


def say(text):
    print(f"bench: {text}", file=sys.stderr, flush=True)


def fill(keys, total=None, more=""):
    return f"fill --connections 10 --in-flight 500 --keys {keys} --total {total or keys} --deadline 280 {more}"


def bulk_fill(keys, value_bytes=256, more=""):
    """`fill` by transactions, within etcd's limits of 128 operations and 1.5 MiB."""
    batch = min(125, keys, 1_000_000 // value_bytes)
    return fill(keys, more=f"--connections 2 --in-flight 8 --batch {batch} --value-bytes {value_bytes} {more}")


@contextlib.contextmanager
def place(directory):
    """A directory that is removed when its measurement has succeeded; `run` removes the others."""
    directory.mkdir()
    yield directory
    shutil.rmtree(directory)


def in_turns(rounds, both, work):
    """The reports of each server by its name. `work` is a load to measure, or a function of the server."""
    runs = {server.name: [] for server in both}
    for number in range(rounds):
        for server in both if number % 2 == 0 else reversed(both):
            runs[server.name].append(work(server) if callable(work) else server.measure(work))
    return runs


def fresh(directory, programs):
    """A server without data for each of `programs`, which has their paths by name."""
    directory.mkdir()
    return [Server(name, directory, program) for name, program in programs.items()]


def cores(programs):
    return {name: program for name, program in programs.items() if name != "etcd"}


def start(command, log, variables=None):
    """A process without any of our variables but these."""
    env = {name: value for name, value in os.environ.items() if not name.startswith(("METASTORE_", "ETCD_"))}
    with open(log, "ab") as output:
        process = subprocess.Popen([str(word) for word in command], env=env | (variables or {}), stdin=subprocess.DEVNULL,
                                   stdout=output, stderr=output, start_new_session=True)
    running.append(process)
    return process


def end(process, how=signal.SIGTERM):
    if process.poll() is None:
        process.send_signal(how)
        process.send_signal(signal.SIGCONT)
        try:
            process.wait(STOP_LIMIT_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
    if process in running:
        running.remove(process)


def end_all():
    for process in list(running):
        end(process)


def load_words(port, work, client=LOAD):
    return [str(client), *shlex.split(work), "--endpoint", f"127.0.0.1:{port}"]


def load(port, work, pid=None, limit=LOAD_LIMIT_S, wrapper=(), client=LOAD):
    """One run of the load generator; what it reports."""
    words = load_words(port, work, client) + (["--pid", str(pid)] if pid else [])
    done = subprocess.run([*wrapper, *words], capture_output=True, text=True, timeout=limit)
    if done.returncode != 0:
        raise Failed(f"{' '.join(words[1:])}: {done.stderr.strip()}")
    outcome = json.loads(done.stdout)
    if work.startswith(("fill ", "drain ")) and outcome["errors"]:
        raise Failed(f"{outcome['errors']} writes have failed: {outcome['first_error']}")
    return outcome


def start_load(port, work):
    process = subprocess.Popen(load_words(port, work), stdout=subprocess.PIPE, text=True, start_new_session=True)
    running.append(process)
    return process


def reported(process):
    text = process.communicate(timeout=LOAD_LIMIT_S)[0]
    running.remove(process)
    if process.returncode != 0:
        raise Failed("a load that ran beside another one failed")
    return json.loads(text)


def trust(certificates):
    """The option with which a client uses TLS, if there are certificates."""
    return f" --cacert {shlex.quote(str(certificates / 'ca.crt'))}" if certificates else ""


def etcd_http_apart():
    """On a TLS port that also serves HTTP, etcd passes gRPC through Go's slower HTTP server."""
    return ["--listen-client-http-urls", f"https://127.0.0.1:{free_port()}"]


class Server:
    def __init__(self, name, directory, program=CORE, variables=None, certificates=None, wrapper=()):
        """`certificates`: a directory with ca.crt, server.crt and server.key, for TLS towards clients. `wrapper`: words before the command."""
        self.wrapper = wrapper
        self.name, self.program, self.variables = name, program, variables or {}
        self.data, self.log = directory / name, directory / f"{name}.log"
        self.data.mkdir(mode=0o700)
        self.port, self.peer = free_port(), free_port()
        self.certificates = certificates
        self.trust = trust(certificates)
        self.process = None
        self.start()

    def start(self):
        """Seconds from the start of the process to its first answer to a linearizable read."""
        client, peer = f"http://127.0.0.1:{self.port}", f"http://127.0.0.1:{self.peer}"
        tls_flags, tls_variables = [], {}
        if self.certificates:
            client = f"https://127.0.0.1:{self.port}"
            cert, key = str(self.certificates / "server.crt"), str(self.certificates / "server.key")
            tls_flags = ["--cert-file", cert, "--key-file", key, *etcd_http_apart()]
            tls_variables = {"METASTORE_CERT_FILE": cert, "METASTORE_KEY_FILE": key}
        begin = time.monotonic()
        if self.name == "etcd":
            self.process = start([*self.wrapper, self.program, "--data-dir", self.data, "--listen-client-urls", client, "--advertise-client-urls", client,
                                  "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", f"default={peer}",
                                  "--quota-backend-bytes", ETCD_QUOTA_BYTES, "--log-level", "error", *tls_flags], self.log)
        else:
            self.process = start([*self.wrapper, self.program], self.log, {"METASTORE_DATA_DIR": str(self.data), "METASTORE_LISTEN_CLIENT_URLS": client,
                                                    "METASTORE_INITIAL_ADVERTISE_PEER_URLS": peer, "METASTORE_LOG_LEVEL": "error",
                                                    **tls_variables, **self.variables})
        try:
            load(self.port, f"first-read --deadline {START_LIMIT_S}{self.trust}")
        except Failed as failure:
            raise Failed(f"{self.name} does not serve: {failure}\n{self.log.read_text()[-2000:]}") from None
        return time.monotonic() - begin

    def restart(self, how):
        end(self.process, how)
        return self.start()

    def stop(self):
        """Ends it; the CPU seconds of its process from start to end."""
        before = cpu_s_of_children()
        end(self.process)
        return cpu_s_of_children() - before

    def load(self, work):
        if self.process.poll() is not None:
            raise Failed(f"{self.name} ended with {self.process.returncode}\n{self.log.read_text()[-2000:]}")
        return load(self.port, work + self.trust, self.process.pid)

    def start_load(self, work):
        """`load` in the background; `reported` waits for it."""
        return start_load(self.port, f"{work}{self.trust} --pid {self.process.pid}")

    def measure(self, work):
        """`load`, when the machine has nothing else to do; repeated if it got something else to do meanwhile."""
        global patience
        for attempt in range(REPEATS + 1):
            settle()
            before = machine_busy()
            own = self.cpu_s() + cpu_s_of_children()
            begin = time.monotonic()
            outcome = work() if callable(work) else self.load(work)
            elapsed = time.monotonic() - begin
            others = machine_busy() - before - (self.cpu_s() + cpu_s_of_children() - own)
            disturbed = max(0.0, others / (elapsed * os.cpu_count()))
            if disturbed < DISTURBED or patience < elapsed or attempt == REPEATS:
                break
            patience -= elapsed
        disturbances.append(disturbed)
        return outcome

    def cpu_s(self):
        """CPU seconds of its process since it started."""
        times = pathlib.Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13]
        return sum(map(int, times)) / os.sysconf("SC_CLK_TCK")

    def disk_written_bytes(self):
        return disk_written_bytes(self.data)

    def rest(self, limit=30.0):
        """Waits until it neither works nor writes. What a server does later, in the background, counts as cost of the load."""
        deadline = time.monotonic() + limit
        before = self.cpu_s(), self.disk_written_bytes()
        while time.monotonic() < deadline:
            time.sleep(1.5)
            now = self.cpu_s(), self.disk_written_bytes()
            if now[0] - before[0] < 0.1 and now[1] - before[1] < 1 << 20:
                return
            before = now
        say(f"{self.name} still works after {limit:.0f} s; the rest is not counted")

    def memory_mib(self):
        return memory_mib(self.process.pid)

    def disk_mib(self):
        return disk_mib(self.data)

    def remove(self):
        shutil.rmtree(self.data)

    def revision(self):
        return self.load("revision")["revision"]


def disk_written_bytes(directory):
    """What the disk below a directory has written, whichever process asked for it: only one server works at a time. The kernel's
    figure for a process counts each page again that it touches, and large pages whole: up to a hundred times too much."""
    device = os.stat(directory).st_dev
    sectors = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6]
    return 512 * int(sectors)


def memory_mib(pid):
    """Resident memory: now, of it not backed by files, and at its height."""
    status = pathlib.Path(f"/proc/{pid}/status").read_text()
    figures = dict(line.split(":", 1) for line in status.splitlines())
    return [int(figures[name].split()[0]) / 1024 for name in ("VmRSS", "RssAnon", "VmHWM")]


def disk_mib(directory):
    # A file may go while they are counted.
    done = subprocess.run(["du", "-sm", str(directory)], capture_output=True, text=True)
    return int(done.stdout.split()[0])


def reset_peak(pid):
    pathlib.Path(f"/proc/{pid}/clear_refs").write_text("5")


def cpu_s_of_children():
    """CPU seconds of the processes that we started and that have ended."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def machine_busy():
    """CPU seconds that the machine has worked, waits for the disk left out."""
    user, nice, system, _, _, irq, softirq, steal = map(int, pathlib.Path("/proc/stat").read_text().split()[1:9])
    return (user + nice + system + irq + softirq + steal) / os.sysconf("SC_CLK_TCK")


def settle(limit=10.0):
    """Waits until the machine is nearly idle: what a server does in the background would burden the next one."""
    global patience
    begin = time.monotonic()
    limit = min(limit, patience)
    while (now := time.monotonic()) < begin + limit:
        before = machine_busy()
        time.sleep(0.3)
        if machine_busy() - before < 0.12 * os.cpu_count() * (time.monotonic() - now):
            break
    patience -= time.monotonic() - begin
