"""A value that is allowed and not the default, for each kind of value."""

from kubernetes.chart.values_yaml import Value

OF_KIND = {
    "duration": "7s",
    "signed-duration": "7s",
    "milliseconds": "7s",
    "seconds": "7s",
    "retention": "7s",
    "size": "100MiB",
    "signed-size": "3GiB",
    "share": "7%",
    "rate": "7%",
    "count": 7,
    "port-or-empty": 30007,
    "ports": [7],
    "pods": 3,
    "positive": 77,
    "positive-long": 77,
    "positive-or-empty": 77,
    "not-negative": 7,
    "port": 7777,
    "switch": False,
    "priorities": "seven-0=7,seven-1=-7",
    "scrape-time": "20s",
    "quantity": "9Gi",
    "quantity-or-empty": "9Gi",
    "installed-quantity": "9Gi",
    "path": "/srv/elsewhere/x",
    "digest": "sha256:" + "7" * 64,
    "key": "seven",
    "key-or-empty": "seven",
    "password": "seven",
    "go-duration": "7h",
    "labels": {"sample": "seven"},
    "names": ["seven"],
    "secrets": ["seven"],
    "object": {"nodeAffinity": {}},
    "objects": [{"name": "seven"}],
    "anything-list": [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "seven"}}],
    "variables": [{"name": "SEVEN", "value": "7"}],
    "limits": [{"method": "Put", "qps": 7}],
    "quotas": [{"prefix": "/seven/", "keys": 7}],
    "resources": {"requests": {"cpu": "7", "memory": "1Gi"}, "limits": {"memory": "7Gi"}},
}

# For values whose kind does not determine an allowed value.
OF_NAME = {
    "replicaCount": 3,
    "recoverFrom": "store-metastore-0",
    "freshStart": "7a",
    "backup.url": "s3://seven",
    "backup.recipients": ["age1seven"],
    "backup.s3.endpoint": "https://seven.example",
    "restore.from": "s3://seven",
    "restore.to": 7,
    "restore.token": "seven",
    "follow.urls": ["https://seven.example:7"],
    "follow.promote": "7e7",
    "networkPolicy.source.to": [{"ipBlock": {"cidr": "10.0.0.7/32"}}],
    "networkPolicy.objectStore.to": [{"ipBlock": {"cidr": "10.0.0.7/32"}}],
    "auth.enabled": True,
    "auth.rbac.create": True,
    "auth.client.secureTransport": True,
    "auth.peer.secureTransport": True,
    "auth.peer.enableAuthentication": True,
    "auth.client.issuerRef": {"name": "seven"},
    "auth.peer.issuerRef": {"name": "seven"},
    "auth.certificates.days": 7,
    "auth.certificates.renewal": "seven",
    "pdb.maxUnavailable": 2,
    "networkPolicy.apiServer.to": [{"ipBlock": {"cidr": "10.0.0.7/32"}}],
    "core.preStopSeconds": 7,
    "core.usagePublicDepth": 3,
    "rollout.order": "strict",
    "rollout.waitSeconds": 7,
    "core.heartbeatInterval": "150ms",
    "core.electionTimeout": "7s",
    "core.advertiseClientUrls": "http://seven.example:2379",
    "sidecar.observeInterval": "1100ms",
    "sidecar.disk.warnFree": "27%",
    "persistentVolumeClaimRetentionPolicy.whenScaled": "Retain",
    "sidecar.native": False,
    "persistence.selector": {"matchLabels": {"a": "b"}},
    "networkPolicy.clients": [{"podSelector": {"matchLabels": {"a": "b"}}}],
    "networkPolicy.monitors": [{"podSelector": {"matchLabels": {"a": "b"}}}],
    "networkPolicy.extraIngress": [{"ports": [{"port": 7}]}],
    "networkPolicy.extraEgress": [{"ports": [{"port": 7}]}],
    "tolerations": [{"key": "seven", "operator": "Exists"}],
    "metrics.prometheusRule.disabled": ["MetastoreCoreDown"],
    "metrics.prometheusRule.extraRules": [{"record": "a:b", "expr": "up"}],
    "global.imageRegistry": "seven.example",
    "service.clientPortNameOverride": "seven",
    "service.ipFamilies": ["IPv6"],
    "global.compatibility.openshift.adaptSecurityContext": "force",
    "pdb.unhealthyPodEvictionPolicy": "AlwaysAllow",
    "dnsConfig": {"searches": ["seven.example"]},
    "clusterDomain": "seven.example",
}


def another(value: Value):
    if value.name in OF_NAME:
        return OF_NAME[value.name]
    choices = value.schema().get("enum")
    if choices:
        return next(it for it in choices if it not in ("", value.default))
    if value.kind:
        return OF_KIND[value.kind]
    if isinstance(value.default, bool):
        return not value.default
    return "seven"
