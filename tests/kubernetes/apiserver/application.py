"""A namespace with custom resources and their dependents, as an operator would create them."""

from framework.waiting import until

from kubernetes.apiserver.api import Api, Refused
from kubernetes.apiserver.flood import POD

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
DATABASES = 5
FINALIZER = "example.org/hold"
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
# The number of objects of each resource that exist for every database.
DEPENDENTS = {
    "/apis/apps/v1": {"statefulsets": 1, "controllerrevisions": 1, "deployments": 1, "replicasets": 1},
    "/api/v1": {"pods": 2, "persistentvolumeclaims": 1},
}
OTHERS = {"/api/v1": ["services", "serviceaccounts", "configmaps"], "/apis/discovery.k8s.io/v1": ["endpointslices"]}


class Application:
    """Each database owns a StatefulSet with its Pod and claim, and a Deployment with its ReplicaSet and Pod.

    The first database also owns a Service. Every application has its own CustomResourceDefinition.
    """

    def __init__(self, api: Api, name: str, finalizers: tuple[str, ...] = ()) -> None:
        self.api, self.name, self.group = api, name, f"{name}.example.org"
        self.crd, self.namespace = f"databases.{self.group}", f"/api/v1/namespaces/{name}"
        self.databases = self.path(f"/apis/{self.group}/v1", "databases")
        self.wanted: dict[str, str] = {}
        api.post("/api/v1/namespaces", {"metadata": {"name": name}})
        define(api, self.group)
        for number in range(DATABASES):
            self.create_database(f"db-{number}", finalizers, has_service=number == 0)

    def path(self, version: str, resource: str) -> str:
        return f"{version}/namespaces/{self.name}/{resource}"

    def database(self, name: str, finalizers: tuple[str, ...] = ()) -> dict:
        metadata = {"name": name, "finalizers": finalizers}
        return {"apiVersion": f"{self.group}/v1", "kind": "Database", "metadata": metadata}

    def create_database(self, name: str, finalizers: tuple[str, ...], has_service: bool) -> None:
        made = self.api.post(self.databases, self.database(name, finalizers))
        owner = {"apiVersion": made["apiVersion"], "kind": "Database", "name": name, "uid": made["metadata"]["uid"]}
        metadata = {"name": name, "ownerReferences": [owner | {"controller": True, "blockOwnerDeletion": True}]}
        claims = {
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": CLAIM}],
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"},
        }
        specs = {
            self.path("/apis/apps/v1", "statefulsets"): workload(name) | claims,
            self.path("/apis/apps/v1", "deployments"): workload(f"{name}-proxy"),
        }
        if has_service:
            specs[self.path("/api/v1", "services")] = {"selector": {"app": name}, "ports": [{"port": 80}]}
        for path, spec in specs.items():
            self.api.post(path, {"metadata": metadata, "spec": spec})

    def items(self, path: str) -> list[dict]:
        try:
            found = self.api.get(path)
        except Refused as refused:
            if refused.code != 404:
                raise
            return []
        return found.get("items", [found])

    def dependents(self) -> dict[str, list[dict]]:
        return {it: self.items(self.path(version, it)) for version, counts in DEPENDENTS.items() for it in counts}

    def uids(self) -> dict[str, str]:
        """The UID of each object that is not being deleted, by its resource and name."""
        found = self.dependents()
        found |= {it: self.items(self.path(version, it)) for version, names in OTHERS.items() for it in names}
        found |= {"namespaces": self.items(self.namespace), "databases": self.items(self.databases)}
        found["customresourcedefinitions"] = self.items(f"{DEFINITIONS}/{self.crd}")
        every = [(resource, it["metadata"]) for resource, items in found.items() for it in items]
        return {f"{resource}/{it['name']}": it["uid"] for resource, it in every if "deletionTimestamp" not in it}

    def wait_for_controllers(self) -> None:
        """Waits until the controllers have created all dependents, and records the UIDs."""
        counts = {resource: count * DATABASES for it in DEPENDENTS.values() for resource, count in it.items()}

        def is_complete() -> bool:
            found = self.dependents()
            assert {resource: len(items) for resource, items in found.items()} == counts
            assert all(it["metadata"].get("ownerReferences") for items in found.values() for it in items)
            return all(self.items(self.path(version, it)) for version, names in OTHERS.items() for it in names)

        until(is_complete, f"the controllers have created the objects of {self.name}")
        self.wait_for_collector()
        self.wanted = self.uids()

    def wait_for_collector(self) -> None:
        """Only a garbage collector that watches the custom resource completes a deletion in the foreground."""
        self.api.post(self.databases, self.database("probe"))
        self.api.delete(f"{self.databases}/probe", propagationPolicy="Foreground")
        until(lambda: not self.items(f"{self.databases}/probe"), f"the garbage collector watches {self.crd}")

    def differences(self) -> list[str]:
        """The objects that are missing, are being deleted, were replaced, or are new."""
        return sorted({name for name, _ in self.wanted.items() ^ self.uids().items()})


def define(api: Api, group: str) -> None:
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    names = {"plural": "databases", "kind": "Database"}
    spec = {"group": group, "scope": "Namespaced", "names": names, "versions": [version]}
    api.post(DEFINITIONS, {"metadata": {"name": f"databases.{group}"}, "spec": spec})
    until(lambda: api.get(f"/apis/{group}/v1/databases"), f"the API server serves {group}")


def workload(name: str) -> dict:
    labels = {"app": name}
    return {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": POD}}
