logLevel: debug
autoCompactionMode: periodic
autoCompactionRetention: '10'
initialClusterToken: etcd-cluster-k8s
extraEnvVars:
- {name: TZ, value: UTC}
extraEnvVarsCM: more
extraEnvVarsSecret: most
service:
  ports: {client: 2379}
  annotations: {a: b}
  headless:
    annotations: {a: b}
persistence:
  enabled: true
  size: 8Gi
  storageClass: '-'
  accessModes: [ReadWriteOncePod]
persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Retain}
nodeSelector: {disk: ssd}
tolerations:
- {key: storage, operator: Exists}
podLabels: {a: b}
podAnnotations: {a: b}
updateStrategy: {type: OnDelete}
