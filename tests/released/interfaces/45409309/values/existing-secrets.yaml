replicaCount: 3
auth:
  enabled: true
  rbac: {existingSecret: root, existingSecretPasswordKey: password}
  token:
    type: jwt
    privateKey: {existingSecret: jwt}
  client: {existingSecret: clients, enableAuthentication: true, crlFilename: revoked.crl}
  peer:
    existingSecret: members
    allowedCommonNames: [member]
test: {existingSecret: tester}
