# A standby of an etcd with TLS, client certificates and users.
replicaCount: 3
follow:
  urls: ["https://old-a.example.org:2379", "https://old-b.example.org:2379", "https://[fd00::3]:32379"]
  forward: true
  user: root
  existingSecret: old-root
  tls: {existingSecret: old-tls, certFilename: client.crt, certKeyFilename: client.key}
auth:
  rbac: {existingSecret: old-root}
  client: {secureTransport: true, existingSecret: clients}
  peer: {secureTransport: true, existingSecret: members, enableAuthentication: true}
networkPolicy:
  source:
    to: [{ipBlock: {cidr: 10.7.0.0/24}}, {ipBlock: {cidr: "fd00::/64"}}]
