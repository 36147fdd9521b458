"""Every size, count, rate and duration is rendered with the meaning that was typed, or refused by name.

The values come from the schema, so a new one is tested without a change here. The chart reports all reasons at once.
Each case therefore gives one spelling to all values, removes those that are refused, and checks the others.
The programs' `validate` judges the settings.
"""

import functools
import json
import re
import shlex
import subprocess
from dataclasses import dataclass
from fractions import Fraction
from pathlib import Path

import pytest
import yaml

from kubernetes.chart.helm import HELMS, OPEN, flat, release
from kubernetes.chart.test_environment import ROWS
from kubernetes.chart.values_yaml import CHART, read

# The gate also tries the spellings of the first list in every way.
COMMON = ["1G", "200,000", "1000000"]
SPELLINGS = [
    *COMMON,
    *("500M", "1Gi", "1.5Gi", "512MiB", "512 MiB", "64mb", "500m", "200k", "1.5B", "1.2.3G", "1,5Gi", "99999999T"),
    *("1,000,000", "200_000", "0200", "0900", "0x1000", "+2048", " 7 ", "1e9", "1e+06", "5000000000", "9" * 20),
    *("-1", "-1Gi", "0", "20", "1.5", "0.01", "", "true", "7%", "150%", "0.125%", "5ms", "-5s", "1h 30m", "999999h"),
]
WAYS = ["block", "braces", "--set", "--set-string", "--set-json"]

# These accept a number, but it is only a name.
NAMES = {"restore.token", "auth.certificates.renewal"}
# Values without which others are not rendered, or not checked by the programs.
BASE = {
    "autoCompactionMode": "revision",
    "backup": {"url": "s3://a"},
    "persistence": {"sharedFilesystem": True},
    "replicaCount": 3,
    "rollout": {"resources": {"requests": {"memory": "32Mi"}}},
    "service": {"type": "NodePort"},
    "tracing": {"enabled": True},
    "volumePermissions": {"enabled": True},
}
# For the lists of maps: the other fields of an item that tests one field, and the pattern of the rendered item.
ITEMS = {
    ("quotas", "bytes"): [({"prefix": "/a/"}, r"/a/=(.*[bBi])")],
    ("quotas", "keys"): [({"prefix": "/b/"}, r"/b/=(.*)keys")],
    ("limits", "qps"): [({"class": "read"}, r"read=(\d+)")],
    ("limits", "bytesPerSecond"): [({"class": "write"}, r"write=(.*[bB])")],
    ("limits", "burst"): [
        ({"class": "lease", "qps": 1}, r"lease=1(?:/(\d+))?"),
        ({"class": "auth", "bytesPerSecond": "1KiB"}, r"auth=1KiB(?:/(.*[bB]))?"),
    ],
}
VARIABLES = {row["value"]: name for name, row in ROWS.items()}
QUANTITY = r"\+?(\d+\.?\d*|\.\d+)([numkMGTPE]|[KMGTPE]i|[eE][+-]?\d+)?"


@dataclass(frozen=True, eq=False)
class Place:
    """A value that takes a number, or such a field in the items of a list."""

    name: str
    schema: dict
    field: str = ""
    others: dict | None = None
    pattern: str = "(.*)"


def is_numeric(schema: dict) -> bool:
    types = schema.get("type", [])
    return "integer" in types or "number" in types


def find_places() -> list[Place]:
    found = []
    for value in read():
        schema = {} if value.kind == "rest" or value.name in NAMES else value.schema()
        if is_numeric(schema):
            found.append(Place(value.name, schema))
        if value.kind == "resources":
            found += [Place(f"{value.name}.{it}", {}) for it in ("requests.cpu", "limits.memory")]
        for field, inner in schema.get("items", {}).get("properties", {}).items():
            if is_numeric(inner):
                found += [Place(value.name, inner, field, *it) for it in ITEMS[value.kind, field]]
    return found


PLACES = find_places()
Typed = dict[Place, str]


def paths(typed: Typed) -> dict[Place, str]:
    """The name by which the chart must refuse each place."""
    found: dict[Place, str] = {}
    for place in typed:
        at = sum(it.name == place.name for it in found)
        found[place] = f"{place.name}[{at}].{place.field}" if place.field else place.name
    return found


def values_file(typed: Typed, way: str) -> str:
    """YAML in which the spellings have no quotes. If the way is a flag, the file contains only the other fields."""
    tree = json.loads(json.dumps(BASE))
    for at, place in enumerate(typed):
        *groups, key = place.name.split(".")
        group = functools.reduce(lambda parent, name: parent.setdefault(name, {}), groups, tree)
        if place.field:
            group.setdefault(key, []).append(dict(place.others))
            group, key = group[key][-1], place.field
        if not way.startswith("--"):
            group[key] = f"TYPED{at}"
    texts = list(typed.values())
    text = yaml.dump(tree, Dumper=yaml.CSafeDumper, default_flow_style=way == "braces", sort_keys=False)
    return re.sub(r"TYPED(\d+)", lambda it: texts[int(it[1])] or '""', text)


def template(helm: str, values: str, *flags: str) -> subprocess.CompletedProcess:
    command = [helm, "template", "store", str(CHART), "--namespace", "shop", "--kube-version", "1.36.0"]
    command += [*OPEN, "--values", "-", *flags]
    return subprocess.run(command, input=values, capture_output=True, text=True, timeout=300)


def reasons_of(done: subprocess.CompletedProcess) -> list[str]:
    found = [line[2:] for line in done.stderr.splitlines() if line.startswith("- ")]
    assert found, done.stderr or "Helm refused nothing"
    return found


def named(reason: str, names: dict[Place, str]) -> list[Place]:
    """The places that a reason concerns: the one it begins with, or else those that it mentions."""
    words = re.findall(r"[\w.\[\]]*\w", reason)
    if item := re.match(r"(\w+): (?:limit|quota) (\d+) has neither", reason):
        return [place for place, name in names.items() if name.startswith(f"{item[1]}[{int(item[2]) - 1}]")]
    first = [place for place, name in names.items() if words[0] in (name, name.rpartition(".")[0])]
    if first and words[1] != "or":
        return first
    return [place for place, name in names.items() if name in words]


def render(helm: str, way: str, typed: Typed) -> tuple[dict[str, dict], dict[Place, str]]:
    """The objects that the accepted places render, and the reason for each place that is refused."""
    refused: dict[Place, str] = {}
    while True:
        left = {place: text for place, text in typed.items() if place not in refused}
        names = paths(left)
        escaped = {names[place]: text.replace(",", "\\,") for place, text in left.items()}
        flags = [f"{way}={name}={text}" for name, text in escaped.items() if way.startswith("--")]
        done = template(helm, values_file(left, way), *flags)
        if not done.returncode:
            objects = yaml.load_all(done.stdout, yaml.CSafeLoader)
            return {f"{it['kind']}/{it['metadata']['name']}": it for it in objects}, refused
        before = len(refused)
        for reason in reasons_of(done):
            assert re.search(r"[:;] (write|set|choose|allow|remove) ", reason), f"no remedy: {reason}"
            refused |= {place: reason for place in named(reason, names) if place not in refused}
        assert len(refused) > before, f"no value is named: {done.stderr}"


def meaning(text: str, octal: bool = False) -> Fraction | str:
    """The number that a text denotes, with the units of sizes. Any other text stands for itself."""
    text = text.strip().replace("_", "")
    if re.fullmatch(r"0x[0-9a-f]+", text):
        return Fraction(int(text, 16))
    if octal and re.fullmatch(r"0[0-7]+", text):
        return Fraction(int(text, 8))
    text = re.sub(r",(?=\d{3}\b)", "", text).replace(",", ".")
    size = re.fullmatch(r"([+-]?\d+(?:\.\d+)?(?:e\+?\d+)?) *(?:([kmgt])(i)?)?b?", text.lower())
    if not size:
        return text
    return Fraction(size[1]) * (1024 if size[3] else 1000) ** " kmgt".index(size[2] or " ")


def is_meant(rendered: str, typed: str, octal: bool = False) -> bool:
    found, meant = meaning(rendered, octal), meaning(typed)
    # Helm reads a number in YAML as a float. The chart reduces one that is too large to the largest integer.
    is_huge = isinstance(meant, Fraction) and isinstance(found, Fraction) and meant > 2**53
    return found == meant or (is_huge and (float(found) == float(meant) or found == 2**63 - 1 < meant))


@pytest.fixture
def binaries(core_binary: Path, sidecar_binary: Path) -> list[str]:
    return [str(core_binary), str(sidecar_binary)]


def environment(objects: dict[str, dict], directory: Path) -> dict[str, str]:
    """The variables of the sidecar in pod 0, with its files in a directory of this machine."""
    pod = objects["StatefulSet/store-metastore"]["spec"]["template"]["spec"]
    sidecar = next(it for it in pod["initContainers"] if it["name"] == "sidecar")
    found = {it["name"]: it["value"] for it in sidecar["env"] if "value" in it}
    (directory / "run.env").write_text(objects["ConfigMap/store-metastore-run"]["data"]["run.env"])
    # `validate` must not look for a cluster or an object store, nor need a particular port.
    return {name: text for name, text in found.items() if name != "METASTORE_BACKUP_URL"} | {
        "METASTORE_NAME": "store-metastore-0",
        "METASTORE_INITIAL_ADVERTISE_PEER_URLS": "http://store-metastore-0.localhost:2380",
        "METASTORE_LISTEN_CLIENT_URLS": "http://127.0.0.1:0",
        "METASTORE_LISTEN_PEER_URLS": "http://127.0.0.1:0",
        "METASTORE_SIDECAR_LISTEN": "127.0.0.1:0",
        "METASTORE_ENV_FILE": str(directory / "run.env"),
        "METASTORE_DATA_DIR": str(directory / "data"),
        "METASTORE_ADMIN_SOCKET": "admin.sock",
        "METASTORE_SERVICE_ACCOUNT_DIR": str(directory),
    }


def validate(program: str, variables: dict[str, str], directory: Path) -> tuple[str, list[str]]:
    """What `validate --explain` prints, and its objections: errors, and invalid values that it ignores."""
    command = [program, "validate", "--explain"]
    done = subprocess.run(command, env=variables, cwd=directory, capture_output=True, text=True, timeout=60)
    output = done.stdout + done.stderr
    objections = re.findall(r"(?m)^error.*|^warning.*, so it has no effect.*", output)
    return output, objections or ([output] if done.returncode else [])


def check_settings(programs: list[str], objects: dict[str, dict], accepted: Typed, directory: Path) -> None:
    variables = environment(objects, directory)
    for program in programs:
        output, objections = validate(program, variables, directory)
        assert not objections, "\n".join(objections)
    explained = dict(re.findall(r"(?m)^(\w+)=.*: ([\d,]+) bytes", output))
    variables |= dict(it.split("=", 1) for it in shlex.split((directory / "run.env").read_text(), comments=True))
    for place, text in accepted.items():
        if place.name not in VARIABLES:
            continue
        name = VARIABLES[place.name]
        setting = variables.get(name, "")
        (found,) = [it[1] or "" for item in setting.split(",") if (it := re.fullmatch(place.pattern, item))]
        if place.field == "burst" and meaning(text) == 0:
            text = ""
        # As in etcd, the retention is the only bare number that is never octal.
        assert is_meant(found, text, octal=place.name != "autoCompactionRetention"), f"{text!r} became {name}={setting}"
        if text and name in explained:
            assert is_meant(explained[name], text), f"{text!r} became {explained[name]} bytes in {name}"


@functools.cache
def usual_fields() -> dict[str, object]:
    return flat(release(BASE).by_id())


def check_objects(objects: dict[str, dict], accepted: Typed) -> None:
    """Each field of Kubernetes that has changed is valid, and equals a typed value of that name."""
    for path, leaf in flat(objects).items():
        key = path.rpartition(".")[2]
        texts = [
            it for place, it in accepted.items() if place.name.rpartition(".")[2] == key.replace("storage", "size")
        ]
        if leaf == usual_fields().get(path) or not texts:
            continue
        if key in ("cpu", "memory", "storage"):
            assert re.fullmatch(QUANTITY, str(leaf).strip()), f"{path} is {leaf!r}"
        else:
            is_long = key in ("terminationGracePeriodSeconds", "activeDeadlineSeconds")
            assert re.fullmatch(r"\d+%?", str(leaf)) and (is_long or int(str(leaf).rstrip("%")) < 2**31), path
        # The chart computes these two from other values.
        if not path.endswith(("spec.terminationGracePeriodSeconds", "[core].startupProbe.failureThreshold")):
            assert any(is_meant(str(leaf), it) for it in texts), f"{path} is {leaf!r}"


def check_refusals(program: str, refused: dict[Place, str], typed: Typed, directory: Path) -> None:
    """The programs also refuse each setting that the chart refuses by itself, so no working value is lost."""
    settings = {
        VARIABLES[place.name]: typed[place]
        for place, reason in refused.items()
        if place.name in VARIABLES and reason.startswith(f'{place.name} is "') and "octal" not in reason
    }
    # The programs ignore a cost that is out of range, and accept more spellings of these than the chart ever did.
    for name in ("METASTORE_BCRYPT_COST", "METASTORE_USAGE_PUBLIC_DEPTH", "METASTORE_RESTORE_TO"):
        settings.pop(name, None)
    variables = environment(release(BASE).by_id(), directory)
    for name, text in settings.items():
        _, objections = validate(program, variables | {name: text}, directory)
        assert any(name in it for it in objections), f"{name}={text} would work"


def check(programs: list[str], helm: str, way: str, typed: Typed, directory: Path) -> None:
    objects, refused = render(helm, way, typed)
    accepted = {place: text for place, text in typed.items() if place not in refused}
    check_settings(programs, objects, accepted, directory)
    check_objects(objects, accepted)
    if way == "--set-string":
        check_refusals(programs[0], refused, typed, directory)


def is_possible(text: str, way: str) -> bool:
    if way == "--set-json":
        return bool(re.fullmatch(r"true|-?(0|[1-9]\d*)(\.\d+)?(e\+?\d+)?", text))
    # YAML converts an octal number before the chart sees it.
    return way.startswith("--") or text != "0200"


@pytest.mark.parametrize(
    ("helm", "way", "spelling"),
    [(helm, way, it) for helm in HELMS for way in WAYS for it in SPELLINGS if is_possible(it, way)],
)
def test_a_spelling_keeps_its_meaning_or_is_refused_by_name(binaries, helm, way, spelling, tmp_path):
    check(binaries, helm, way, dict.fromkeys(PLACES, spelling), tmp_path)


def beside(bound: str, step: int) -> str:
    """A bound with its number changed by a step: 9ms is beside 10ms."""
    number, unit = re.fullmatch(r"(\d+)(\D*)", bound).groups()
    return f"{int(number) + step}{unit}"


@pytest.mark.parametrize(("bound", "step"), [("least", -1), ("least", 0), ("most", 0), ("most", 1)])
def test_a_range_is_that_of_the_programs(binaries, bound, step, tmp_path):
    ranges = {place: place.schema["amount"] for place in PLACES if place.name in VARIABLES and "amount" in place.schema}
    typed = {place: beside(amount[bound], step) for place, amount in ranges.items()}
    check(binaries, "helm4", "--set-string", typed, tmp_path)


@pytest.mark.parametrize("helm", HELMS)
def test_usual_sizes_and_counts_are_accepted(binaries, helm, tmp_path):
    for text, fields in [("1G", ("bytes", "bytesPerSecond")), ("200_000", ("bytes", "bytesPerSecond", "keys", "qps"))]:
        typed = {place: text for place in PLACES if place.field in fields}
        objects, refused = render(helm, "--set", typed)
        assert not refused
        check_settings(binaries, objects, typed, tmp_path)


BRACES = [
    ("prefixQuotas: [{prefix: /a/, bytes: 512MiB, keys: 200,000}]", "prefixQuotas[0].keys contains a comma"),
    ("prefixQuotas: [{prefix: /a/, bytes: 1,5GiB}]", "prefixQuotas[0].bytes contains a comma"),
    ("prefixQuotas: [{prefix: /a/, bytes: 1G, keys:200}]", "prefixQuotas[0].keys has no value"),
    ("core: {maxTxnOps: 1,024}", "core.maxTxnOps contains a comma"),
    ("podSecurityContext: {runAsUser: 65,534}", "podSecurityContext.runAsUser contains a comma"),
    ("tolerations: [{key: a, tolerationSeconds: 3,600}]", "tolerations[0].tolerationSeconds contains a comma"),
]


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(("values", "sentence"), BRACES, ids=[it[0] for it in BRACES])
def test_a_number_that_braces_have_split_is_refused(helm, values, sentence):
    (reason,) = reasons_of(template(helm, values))
    assert reason.startswith(sentence)
