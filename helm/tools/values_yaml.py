"""Reads values.yaml: each value with its description, its kind and its default.

The comments are the only place where a value is described; the schema, the README's table and the
file of defaults are made of them.
"""

import json
import re
from dataclasses import dataclass
from pathlib import Path

import yaml

CHART = Path(__file__).resolve().parents[2] / "helm" / "metastore"

# Kubernetes' grammar of quantities, without negative ones.
QUANTITY = r"\+?([0-9]+\.?[0-9]*|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][+-]?[0-9]+)?"
TEXTS = {"type": "object", "additionalProperties": {"type": "string"}}

# The forms that proto/settings/src/value/parse.rs takes.
WHOLE = r"\+?_*[0-9][0-9_]*|0[xX]_*[0-9a-fA-F][0-9a-fA-F_]*|0[oO]_*[0-7][0-7_]*|0[bB]_*[01][01_]*"
DECIMAL = r"([0-9]+\.?[0-9]*|\.[0-9]+)"
UNIT = "w|weeks?|d|days?|h|hr|hours?|m|min|minutes?|s|sec|seconds?|ms|msec|us|µs|μs|ns"
DURATION = rf"\+?(0|({DECIMAL} *({UNIT}) *)+)"
SIZE = rf"{WHOLE}|[0-9]+\.? *[bB]|([0-9]+(\.[0-9]{{0,9}})?|\.[0-9]{{1,9}}) *[kKmMgGtT][iI]?[bB]?"
PERCENTAGE = r"0*(100(\.00?)?|[0-9]{1,2}(\.[0-9]{1,2})?) *%"
# The numbers of digits keep it within the range of the programs.
PRIORITY = "[+-]?([1-9](_*[0-9]){0,5}|0|0[xX][0-9a-fA-F]{1,4}|0[oO][0-7]{1,6}|0[bB][01]{1,19})"
POD_PRIORITY = f" *[-a-z0-9.]{{1,63}} *= *{PRIORITY} *"

INT32, INT64, UINT64 = 2**31 - 1, 2**63 - 1, 2**64 - 1
CENTURY = "876000h"


def amount(unit: str, least: int | str = 0, most: int | str = UINT64, **more: bool) -> dict:
    """The keyword `amount`, which templates/values/_amounts.tpl checks and describes. Unlike `minimum`, it applies to texts, too."""
    return {"amount": {"unit": unit, "least": str(least), "most": str(most), **more}}


def setting(pattern: str, title: str) -> dict:
    return {"type": ["string", "number"], "pattern": rf"^\s*({pattern})?\s*$", "title": title}


A_COUNT = setting(WHOLE, "a whole number in digits, without commas or a unit")
A_SIZE = setting(SIZE, "a number or a size, such as 1048576, 64MiB or 2GB")
A_DURATION = setting(DURATION, "a duration with a unit, such as 500ms, 10s or 1h30m")
A_TIME = setting(f"{DURATION}|{WHOLE}", "a whole number, or a duration such as 500ms or 1h")

RESOURCE = {
    "type": ["string", "number"],
    "pattern": rf"^\s*{QUANTITY}\s*$",
    "title": "a quantity of Kubernetes, such as 250m for CPU or 512Mi for memory",
}
STORAGE = {"type": ["string", "integer"], "minimum": 1}
RESOURCES = {
    "type": "object",
    "properties": dict.fromkeys(("memory", "ephemeral-storage"), RESOURCE | amount("quantity")),
    "additionalProperties": RESOURCE,
}

# The words behind `@schema`. JSON is allowed there, too. The chart prints `title` behind "write". A range may follow a word whose
# schema has an `amount`: `1..1000`, `10ms..`, or `0,100ms..` if 0 is allowed in addition.
KINDS = {
    "duration": A_DURATION | amount("duration", most=CENTURY),
    "signed-duration": setting(f"-?{DURATION}", A_DURATION["title"]),
    "milliseconds": A_TIME | amount("milliseconds", most=CENTURY),
    "seconds": A_TIME | amount("seconds", most=CENTURY),
    "retention": setting(rf"-?{DURATION}|\+?[0-9]+", A_TIME["title"]) | amount("count", most=INT64, decimal=True),
    "size": A_SIZE | amount("bytes"),
    "signed-size": setting(f"-?({SIZE})", A_SIZE["title"]) | amount("bytes", most=INT64),
    # The programs refuse a size of up to 100 bytes, because it is probably a percentage without its sign.
    "share": setting(f"{SIZE}|{PERCENTAGE}", "a percentage up to 100% or a size, such as 20% or 2GiB") | amount("bytes", "101B", zero=True),
    "rate": setting(f"{WHOLE}|{DECIMAL}([eE][+-]?[0-9]{{1,2}})? *%?", "a percentage, a fraction or a number in a million")
    | amount("millionths"),
    "count": A_COUNT | amount("count"),
    "revision-or-time": {
        "type": ["string", "integer"],
        "pattern": "^([1-9][0-9]*|[0-9]{4}-[0-9]{2}-[0-9]{2}[Tt][0-9:.]{8,}([Zz]|[+-][0-9]{2}:[0-9]{2}))?$",
        "title": "a revision, or a time such as 2026-03-01T12:00:00Z",
        **amount("count", 1, INT64),
    },
    "port-or-empty": {"type": ["string", "integer"], "pattern": "^[0-9]{0,5}$", "title": "a port"} | amount("count", most=65535),
    "positive": {"type": "integer", "minimum": 1, "maximum": INT32},
    # For the fields of Kubernetes that have 64 bits. Helm reads larger numbers inexactly.
    "positive-long": {"type": "integer", "minimum": 1, "maximum": 2**53},
    "positive-or-empty": {"type": ["string", "integer"], "pattern": "^([1-9][0-9]*)?$", "minimum": 1} | amount("count", 1, INT32),
    "not-negative": {"type": "integer", "minimum": 0, "maximum": INT32},
    "port": {"type": "integer", "minimum": 1, "maximum": 65535},
    "ports": {"type": "array", "items": {"type": "integer", "minimum": 1, "maximum": 65535}},
    "pods": {"type": ["string", "integer"], "pattern": "^(0|[1-9][0-9]*|([1-9]?[0-9]|100)%)?$", "minimum": 0} | amount("count", most=INT32),
    "priorities": {
        "type": ["string", "integer"],
        "pattern": rf"^\s*({PRIORITY}|{POD_PRIORITY}(,{POD_PRIORITY})*)?\s*$",
        "minimum": -999_999,
        "maximum": 999_999,
        "title": "POD=NUMBER pairs separated by commas, such as metastore-0=10,metastore-1=10, without a leading 0, which would mean octal",
    },
    "switch": {"enum": ["", True, False, "true", "false"]},
    "scrape-time": {"type": "string", "pattern": "^([0-9]{1,9}h)?([0-9]{1,9}m)?([0-9]{1,9}s)?([0-9]{1,9}ms)?$"},
    "quantity": STORAGE | {"pattern": f"^{QUANTITY}$"} | amount("quantity", 1),
    "quantity-or-empty": STORAGE | {"pattern": f"^({QUANTITY})?$"} | amount("quantity", 1),
    # It repeats whatever size an existing StatefulSet has.
    "installed-quantity": STORAGE | {"pattern": f"^({QUANTITY})?$"},
    "path": {"type": "string", "pattern": "^/[^ :]*[^/ :]$"},
    "digest": {"type": "string", "pattern": "^(sha256:[0-9a-f]{64})?$"},
    "key": {"type": "string", "pattern": "^[-._a-zA-Z0-9]+$", "title": "the name of a key in a Secret"},
    "key-or-empty": {"type": "string", "pattern": "^[-._a-zA-Z0-9]*$", "title": "the name of a key in a Secret"},
    "password": {"type": "string", "writeOnly": True},
    "go-duration": {"type": "string", "pattern": "^([0-9.]+(h|m|s))+$", "title": "a duration such as 90s, 10m or 2160h"},
    "labels": TEXTS,
    "names": {"type": "array", "items": {"type": "string"}},
    "secrets": {"type": "array", "items": {"type": ["string", "object"], "required": ["name"]}},
    "object": {"type": "object"},
    "objects": {"type": "array", "items": {"type": "object"}},
    "anything-list": {"type": "array", "items": {"type": ["object", "string"]}},
    "variables": {
        "type": "array",
        "items": {
            "type": "object",
            "required": ["name"],
            "properties": {"name": {"type": "string"}, "value": {"type": ["string", "null"]}, "valueFrom": {"type": "object"}},
            "additionalProperties": False,
        },
    },
    "limits": {
        "type": "array",
        "items": {
            "type": "object",
            "properties": {
                "method": {"type": "string", "pattern": "^[A-Za-z0-9./]+$"},
                "class": {"enum": ["read", "write", "watch", "lease", "auth", "all"]},
                "qps": A_COUNT | amount("count", 1, 10_000_000),
                "bytesPerSecond": A_SIZE | amount("bytes", "1KiB", "10GiB", zero=True, decimal=True),
                # metastore.refuseLimits checks it as one of the two fields above.
                "burst": A_SIZE,
                "perClient": {"type": "boolean"},
            },
            "additionalProperties": False,
        },
    },
    "quotas": {
        "type": "array",
        "items": {
            "type": "object",
            "required": ["prefix"],
            "properties": {
                "prefix": {
                    "type": "string",
                    "pattern": r"^([^*\\\x00-\x1f\x7f]|\\\\|\\x[0-9a-fA-F]{2})+$",
                    "title": r"a text without wildcards; \\ is a backslash, \x2a an asterisk, and \xNN any other byte",
                },
                "bytes": A_SIZE | amount("bytes", decimal=True),
                "keys": A_COUNT | amount("count"),
            },
            "additionalProperties": False,
        },
    },
    "resources": {
        "type": "object",
        "properties": {"requests": RESOURCES, "limits": RESOURCES, "claims": {"type": "array"}},
        "additionalProperties": False,
    },
}
KIND_OF_DEFAULT = {bool: {"type": "boolean"}, int: {"type": "integer"}, str: {"type": "string"}}

# Groups into which an umbrella chart writes its own keys.
OPEN = {("global",), ("global", "compatibility"), ("global", "compatibility", "openshift")}
# The condition with which an umbrella chart includes this one. Helm passes it on.
CONDITION = {"enabled": {"description": "Not used. An umbrella chart includes this one by it.", "type": "boolean"}}


@dataclass(frozen=True)
class Value:
    path: tuple[str, ...]
    sentence: str
    kind: str
    default: object
    range: str = ""

    @property
    def name(self) -> str:
        return ".".join(self.path)

    def schema(self) -> dict:
        if self.kind.startswith("{"):
            return json.loads(self.kind)
        if self.range:
            zero, least, most = re.fullmatch(r"(0,)?(\w+)\.\.(\w*)", self.range).groups()
            usual = KINDS[self.kind]["amount"]
            own = {"least": least, "most": most or usual["most"]} | ({"zero": True} if zero else {})
            return KINDS[self.kind] | {"amount": usual | own}
        return KINDS[self.kind] if self.kind else KIND_OF_DEFAULT[type(self.default)]


def lookup(tree, path):
    for key in path:
        tree = tree[key]
    return tree


def read(text: str | None = None) -> list[Value]:
    """All values that have a comment. A key without one is a group, or a mistake."""
    text = (CHART / "values.yaml").read_text() if text is None else text
    defaults = yaml.safe_load(text)
    found, path, sentence, kind, leaf_indent = [], [], [], "", None
    for number, line in enumerate(text.splitlines(), 1):
        indent = len(line) - len(line.lstrip())
        if leaf_indent is not None and line.strip() and indent > leaf_indent:
            continue  # inside a value that is documented as a whole
        leaf_indent = None
        comment = line.strip()
        if comment.startswith("# -- "):
            sentence = [comment[5:]]
        elif comment.startswith("# @schema "):
            kind = comment[10:]
        elif comment.startswith("#") or not comment:
            continue
        else:
            key, rest = re.fullmatch(r" *([A-Za-z0-9]+):(.*)", line).groups()
            path = path[: indent // 2] + [key]
            if sentence or kind:
                word, _, bounds = (kind, "", "") if kind.startswith("{") else kind.partition(" ")
                value = Value(tuple(path), " ".join(sentence), word, lookup(defaults, path), bounds)
                found.append(value)
                leaf_indent = indent
            elif rest.strip():
                raise ValueError(f"values.yaml:{number}: {'.'.join(path)} has no sentence")
            sentence, kind = [], ""
    return found


def bitnami_fields(root: dict) -> dict[str, dict]:
    """The schema of each key of files/bitnami.yaml: that of its new place, or none."""
    table = yaml.safe_load((CHART / "files" / "bitnami.yaml").read_text())
    fields: dict[str, dict] = {path: {} for part in ("refused", "refusedIfFalse", "ignored", "accepted") for path in table[part]}
    for old, new in table["moved"].items():
        field = root
        for key in new.split("."):
            field = field["properties"].get(key, {})
        fields[old] = field["items"] if old == "persistence.accessMode" else field
    return fields


TYPES = {
    "string": "a text (in quotes, if it looks like a number or a boolean)",
    "boolean": "true or false",
    "integer": "a whole number",
    "number": "a number",
    "object": "a map",
    "array": "a list",
}
PATTERNS = {
    KINDS["positive-or-empty"]["pattern"]: "a whole number from 1",
    KINDS["pods"]["pattern"]: "a number of pods or a percentage",
    KINDS["scrape-time"]["pattern"]: "a duration such as 30s or 1m",
    KINDS["quantity"]["pattern"]: "a quantity of Kubernetes, such as 8Gi",
    KINDS["quantity-or-empty"]["pattern"]: "a quantity of Kubernetes, such as 8Gi",
    KINDS["path"]["pattern"]: "an absolute path without spaces, colons and a slash at the end",
    KINDS["digest"]["pattern"]: "sha256: and 64 hexadecimal digits",
}


def title(field: dict) -> str:
    """What to write for a field, in words."""
    if "enum" in field:
        return "one of " + ", ".join(dict.fromkeys(json.dumps(it).strip('"') for it in field["enum"] if it != ""))
    if "pattern" in field:
        return PATTERNS.get(field["pattern"], f"a text that matches {field['pattern']}")
    types = field["type"] if isinstance(field["type"], list) else [field["type"]]
    words = " or ".join(TYPES[it] for it in types if it in TYPES)
    bounds = "".join(f" {word} {field[key]}" for key, word in (("minimum", "from"), ("maximum", "to")) if key in field)
    return words + bounds + "".join(f" with a {it}" for it in field.get("required", []))


def titled(field):
    """A schema in which each field that can be wrong has a title."""
    if not isinstance(field, dict):
        return field
    field = {key: titled(part) if key in ("items", "additionalProperties") else part for key, part in field.items()}
    if "properties" in field:
        field["properties"] = {key: titled(part) for key, part in field["properties"].items()}
    if "title" not in field and ("type" in field or "enum" in field):
        field["title"] = title(field)
    return field


def schema() -> dict:
    root = {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "metastore",
        "description": "Made from values.yaml by helm/tools/documents.",
        "type": "object",
        "properties": dict(CONDITION),
        "additionalProperties": False,
    }
    for value in read():
        group = root
        for depth, key in enumerate(value.path[:-1], 1):
            is_open = value.path[:depth] in OPEN
            fresh = {"type": "object", "properties": {}, "additionalProperties": is_open}
            group = group["properties"].setdefault(key, fresh)
        if value.kind == "rest":
            group["additionalProperties"] = True
        else:
            group["properties"][value.path[-1]] = {"description": value.sentence, **value.schema()}
    for path, field in bitnami_fields(root).items():
        *groups, key = path.split(".")
        group = root
        for name in groups:
            group = group["properties"].setdefault(name, {"type": "object", "properties": {}, "additionalProperties": False})
        group["properties"][key] = {**field, "description": "Of Bitnami's chart: see files/bitnami.yaml."}
    return titled(root)


def schema_text() -> str:
    return json.dumps(schema(), indent=2, ensure_ascii=False) + "\n"


def defaults() -> dict[str, object]:
    """The default of each value by its path. Fields of Kubernetes are grouped: an empty key removes such a field."""
    found = {}
    for value in read():
        group = value.path[:-1]
        if value.kind == "rest":
            found.setdefault(".".join(group), {})[value.path[-1]] = value.default
        else:
            found[value.name] = value.default
    return found


def defaults_text() -> str:
    head = "# Made from values.yaml by helm/tools/documents, for templates/values/_prepare.tpl.\n"
    return head + "".join(f"{path}: {json.dumps(default, ensure_ascii=False)}\n" for path, default in defaults().items())


def table() -> str:
    rows = ["| value | default | meaning |", "|---|---|---|"]
    for value in read():
        if not value.sentence:
            continue
        default = json.dumps(value.default, ensure_ascii=False) if value.default not in ("", [], {}) else ""
        default = f"`{default}`" if default else ""
        name = value.name if value.kind != "rest" else ".".join(value.path[:-1]) + ".*"
        sentence = value.sentence.replace("|", "\\|")
        rows.append(f"| `{name}` | {default if value.kind != 'rest' else ''} | {sentence} |")
    return "\n".join(rows)


def readme() -> str:
    text = (CHART / "README.md").read_text()
    before, rest = text.split("<!-- values -->\n")
    _, after = rest.split("<!-- /values -->\n")
    return f"{before}<!-- values -->\n{table()}\n<!-- /values -->\n{after}"
