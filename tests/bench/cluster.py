"""Three members on one machine. Clients are spread over all of them, so most writes reach a follower first."""
import os
import pathlib
import signal
import statistics
import tempfile
import time
import urllib.request

import report
import servers
from servers import CORE, Failed, bulk_fill, fill, free_port, load

MEMBERS = 3

# Label, work at each member, targets: (least ratio of operations, greatest ratio of CPU).
WORK = [
    ("put, 3 clients", "put", (None, None)),
    ("put, 100 in flight", "put --connections 4 --in-flight 33", (2.2, 0.4)),
    ("put, 1000 in flight", "put --connections 7 --in-flight 333", (2.2, 0.4)),
    ("get (linearizable), 100", "get --connections 4 --in-flight 33", (2.0, None)),
]


LOST_BYTES, LOST_VALUE = 10**9, 10_000
MISSED_WRITES = 1_000_000
WRITER = "put --connections 1 --in-flight 4 --prefix writer/"

# How the leader ends, and how long a write may wait then: (text of the target, which of all waits counts, ms).
ENDS = [
    ("kill -9", signal.SIGKILL, ("median ≤ 1.5 s", statistics.median, 1500)),
    ("SIGTERM", signal.SIGTERM, ("longest ≤ 100 ms", max, 100)),
]
ENDS_EACH = 5
# A write that waits longer than 7 s fails, so each has ended before this load.
ENDS_WRITER = "put --warmup 0 --seconds 9"


class Cluster:
    def __init__(self, name, directory, program=CORE, wrapper=(), advertised=lambda port: port, members=MEMBERS, settings=None, first_data=None,
                 certificates=None):
        """`advertised`: the port at which the others reach a member's peer port. `settings`: more variables for each member.
        `first_data`: a data directory that is moved to the first member.
        `certificates`: as for `Server`, but also for TLS between the members."""
        self.name = name
        scheme = "https" if certificates else "http"
        ports = [(free_port(), free_port()) for _ in range(members)]
        self.ports = [client for client, _ in ports]
        urls = [f"{scheme}://127.0.0.1:{advertised(peer)}" for _, peer in ports]
        listed = ",".join(f"m{number}={url}" for number, url in enumerate(urls))
        self.starts = []
        for number, (client, peer) in enumerate(ports):
            data = directory / f"{name}-{number}"
            if first_data and number == 0:
                first_data.rename(data)
            else:
                data.mkdir(mode=0o700)
            own = f"m{number}", data, f"{scheme}://127.0.0.1:{client}", f"{scheme}://127.0.0.1:{peer}", urls[number]
            command, variables = (etcd_member if name == "etcd" else our_member)(program, listed, *own)
            if certificates:
                command += tls_flags(name, certificates)
            self.starts.append(([*wrapper, *command], directory / f"{name}-{number}.log", variables | (settings or {})))
        self.processes = [servers.start(*words) for words in self.starts]
        for port in self.ports:
            load(port, f"first-read --deadline {servers.START_LIMIT_S}{servers.trust(certificates)}")

    def run(self, work, members=range(MEMBERS)):
        """The same work at these members at once; the sums."""
        before, begin = self.cpu_s(), time.monotonic()
        runs = [servers.reported(one) for one in [servers.start_load(self.ports[number], work) for number in members]]
        ops, elapsed = sum(run["ops"] for run in runs), time.monotonic() - begin
        if any(process.poll() is not None for process in self.processes):
            raise Failed(f"a member of {self.name} has ended")
        return {"ops_per_s": sum(run["ops_per_s"] for run in runs), "errors": sum(run["errors"] for run in runs),
                "p99_us": max(run["p99_us"] for run in runs), "cpu_us_per_op": 1e6 * (self.cpu_s() - before) / max(ops, 1),
                "p50_us": report.median(runs, "p50_us"), "rss_mb": self.rss_mib(), "seconds": elapsed}

    def come_back(self, number, data=None):
        """Starts a member that was killed, with other data if that is given. Seconds until it has all entries."""
        command, log, variables = self.starts[number]
        variables = variables | ({"METASTORE_DATA_DIR": str(data)} if data else {})
        begin, wanted = time.monotonic(), max(map(self.applied, range(MEMBERS)))
        self.processes[number] = servers.start(command, log, variables)
        while self.applied(number) < wanted:
            if time.monotonic() > begin + servers.LOAD_LIMIT_S:
                raise Failed(f"member {number} does not come back")
            time.sleep(0.02)
        return time.monotonic() - begin

    def lose_leader(self, how):
        """Ends the leader while a client of another member writes, and starts it again. The longest wait of a write, in ms."""
        leader = self.leader()
        writer = servers.start_load(self.ports[(leader + 1) % MEMBERS], ENDS_WRITER)
        time.sleep(1)
        servers.end(self.processes[leader], how)
        written = servers.reported(writer)
        if written["errors"]:
            raise Failed(f"{written['errors']} writes failed while the leader changed: {written['first_error']}")
        self.come_back(leader)
        return written["max_us"] / 1000

    def leader(self):
        """The place of the member that leads."""
        deadline = time.monotonic() + servers.START_LIMIT_S
        while time.monotonic() < deadline:
            leaders = [number for number in range(len(self.ports)) if self.figure(number, "etcd_server_is_leader")]
            if len(leaders) == 1:
                return leaders[0]
            time.sleep(0.02)
        raise Failed(f"{self.name} has no leader")

    def applied(self, number):
        """The newest entry that a member has applied."""
        return self.figure(number, "etcd_server_proposals_applied_total")

    def figure(self, number, name):
        """A metric of a member; 0 while it does not serve."""
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.ports[number]}/metrics", timeout=5) as answer:
                lines = answer.read().decode().splitlines()
        except OSError:
            return 0
        return next((int(line.split()[1]) for line in lines if line.startswith(f"{name} ")), 0)

    def cpu_s(self):
        times = [pathlib.Path(f"/proc/{one.pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13] for one in self.processes]
        return sum(int(time) for pair in times for time in pair) / os.sysconf("SC_CLK_TCK")

    def rss_mib(self):
        texts = [pathlib.Path(f"/proc/{one.pid}/status").read_text() for one in self.processes]
        return sum(int(text.split("VmRSS:")[1].split()[0]) for text in texts) / 1024

    def stop(self):
        for process in self.processes:
            servers.end(process)


def tls_flags(name, certificates):
    cert, key = certificates / "server.crt", certificates / "server.key"
    flags = ["--cert-file", cert, "--key-file", key, "--peer-cert-file", cert, "--peer-key-file", key,
             "--peer-trusted-ca-file", certificates / "ca.crt", "--peer-client-cert-auth"]
    return flags + (servers.etcd_http_apart() if name == "etcd" else [])


def etcd_member(etcd, listed, name, data, client, peer, advertised):
    command = [etcd, "--name", name, "--data-dir", data, "--listen-client-urls", client, "--advertise-client-urls", client,
               "--listen-peer-urls", peer, "--initial-advertise-peer-urls", advertised, "--initial-cluster", listed,
               "--quota-backend-bytes", servers.ETCD_QUOTA_BYTES, "--log-level", "error"]
    return command, {}


def our_member(core, listed, name, data, client, peer, _advertised):
    return [core], {"METASTORE_NAME": name, "METASTORE_DATA_DIR": str(data), "METASTORE_LISTEN_CLIENT_URLS": client,
                    "METASTORE_LISTEN_PEER_URLS": peer, "METASTORE_INITIAL_CLUSTER": listed, "METASTORE_LOG_LEVEL": "error"}


def filled(size, programs, place):
    """A cluster of each of `programs`, with the same keys."""
    both = [Cluster(name, place, program) for name, program in programs.items()]
    for one in both:
        load(one.ports[0], bulk_fill(size.keys))
    return both


def measure_round(one, size, work):
    servers.settle()
    # CPU is counted from the beginning, so there is no time to warm up.
    return one.run(f"{work} --keys {size.keys} --warmup 0 --seconds {size.seconds}")


def measure_cluster(size, programs, directory, chosen):
    place = directory / "cluster"
    place.mkdir()
    both = filled(size, programs, place)
    work = [one for one in WORK if one[0].startswith(chosen)]
    runs = {label: {one.name: [] for one in both} for label, _, _ in work}
    for number in range(size.rounds):
        for label, text, _ in work:
            for one in both if number % 2 == 0 else reversed(both):
                runs[label][one.name].append(measure_round(one, size, text))
    print(f"\n{MEMBERS} members, clients at all of them; CPU and RSS are sums:")
    report.head(*report.WORK_HEAD)
    for label, _, targets in work:
        report.work_rows(label, runs[label], targets)
    for one in both:
        one.stop()


def measure_failures(directory):
    with servers.place(directory / "failures") as place:
        measure_returns(place)
        measure_ends(place)


def measure_returns(place):
    """A member that has lost its volume, and one that was down. The first one's new volume is in memory, as if it had a disk of its own."""
    cluster, last = Cluster("returns", place), MEMBERS - 1
    load(cluster.ports[0], fill(LOST_BYTES // LOST_VALUE, more=f"--value-bytes {LOST_VALUE}"))
    calm = load(cluster.ports[0], f"{WRITER} --seconds 5")
    servers.end(cluster.processes[last], signal.SIGKILL)
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
        writer = servers.start_load(cluster.ports[0], f"{WRITER} --seconds 10")
        took = cluster.come_back(last, pathlib.Path(memory) / "data")
        busy = servers.reported(writer)
        servers.end(cluster.processes[last], signal.SIGKILL)
        rate, slower = LOST_BYTES / took / 1e6, busy["p99_us"] / calm["p99_us"]
        missed = load(cluster.ports[0], fill(MISSED_WRITES, more="--prefix missed/"))
        caught_up = MISSED_WRITES / cluster.come_back(last, pathlib.Path(memory) / "data")
        servers.end(cluster.processes[last])
    print("\nMembers that come back, while clients write:")
    report.head("member", "figure", "target")
    report.row("lost its volume of 1 GB", f"{rate:.0f} MB/s, p99 of puts {slower:.1f}×",
               report.verdict([("≥ 150 MB/s", rate >= 150), ("≤ 2×", slower <= 2)]))
    faster = caught_up / missed["ops_per_s"]
    report.row(f"missed {MISSED_WRITES:,} writes, made at {missed['ops_per_s']:,.0f}/s", f"{caught_up:,.0f} writes/s, {faster:.1f}× as fast",
               report.verdict([("≥ 5×", faster >= 5)]))
    cluster.stop()


def measure_ends(place):
    """How long a write waits when the leader goes."""
    cluster = Cluster("ends", place)
    print(f"\nThe longest wait of a client that writes at another member while the leader ends, {ENDS_EACH} times each:")
    report.head("the leader ends by", "median ms", "longest ms", "target")
    for label, how, (target, counts, most) in ENDS:
        waits = [cluster.lose_leader(how) for _ in range(ENDS_EACH)]
        report.row(label, report.number(statistics.median(waits)), report.number(max(waits)), report.verdict([(target, counts(waits) <= most)]))
    cluster.stop()
