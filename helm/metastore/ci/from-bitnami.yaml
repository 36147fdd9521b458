# Values of a usual release of Bitnami's chart: most mean the same here, the others are off or are so in any case.
auth: {rbac: {create: false, allowNoneAuthentication: true}, peer: {secureTransport: false}}
metrics: {enabled: true, podMonitor: {enabled: true}}
pdb: {create: true, minAvailable: 51%}
podAntiAffinityPreset: soft
logLevel: debug
autoCompactionMode: periodic
autoCompactionRetention: "10"
initialClusterToken: etcd-cluster-k8s
extraEnvVars: [{name: TZ, value: UTC}]
extraEnvVarsCM: more
extraEnvVarsSecret: most
containerPorts: {client: 2379, peer: 2380}
service: {ports: {client: 2379, peer: 2380}, annotations: {a: b}, headless: {annotations: {a: b}}}
persistence: {enabled: true, size: 8Gi, storageClass: "-", accessModes: [ReadWriteOncePod]}
persistentVolumeClaimRetentionPolicy: {enabled: true, whenDeleted: Delete, whenScaled: Retain}
nodeSelector: {disk: ssd}
tolerations: [{key: storage, operator: Exists}]
podLabels: {a: b}
podAnnotations: {a: b}
updateStrategy: {type: OnDelete}
