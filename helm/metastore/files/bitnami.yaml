# Values of Bitnami's chart for etcd (versions 5 to 12) that values.yaml does not have. templates/values/_bitnami.tpl applies this.

# The meaning is the same: the value is used at its new place.
moved:
  statefulset.replicaCount: replicaCount
  statefulset.updateStrategy: updateStrategy.type
  etcd.initialClusterState: initialClusterState
  auth.rbac.enabled: auth.rbac.create
  allowNoneAuthentication: auth.rbac.allowNoneAuthentication
  resources: core.resources
  extraVolumeMounts: core.extraVolumeMounts
  startupProbe.periodSeconds: core.startupProbe.periodSeconds
  startupProbe.timeoutSeconds: core.startupProbe.timeoutSeconds
  startupProbe.failureThreshold: core.startupProbe.failureThreshold
  readinessProbe.periodSeconds: core.readinessProbe.periodSeconds
  readinessProbe.timeoutSeconds: core.readinessProbe.timeoutSeconds
  readinessProbe.failureThreshold: core.readinessProbe.failureThreshold
  readinessProbe.successThreshold: core.readinessProbe.successThreshold
  livenessProbe.periodSeconds: core.livenessProbe.periodSeconds
  livenessProbe.timeoutSeconds: core.livenessProbe.timeoutSeconds
  livenessProbe.failureThreshold: core.livenessProbe.failureThreshold
  securityContext.enabled: podSecurityContext.enabled
  securityContext.fsGroup: podSecurityContext.fsGroup
  securityContext.runAsUser: podSecurityContext.runAsUser
  pdb.enabled: pdb.create
  persistence.accessMode: persistence.accessModes
  service.port: service.ports.client
  service.nodePorts.clientPort: service.nodePorts.client
  metrics.prometheusRule.rules: metrics.prometheusRule.extraRules

# Refused with this advice, unless the value is false, empty, or what `harmless` has for it.
refused:
  # Protection that these keys do not give here.
  client.secureTransport: set auth.client.secureTransport instead # Mayastor
  peer.secureTransport: set auth.peer.secureTransport instead
  metrics.podMonitor.scheme: &scrape Prometheus scrapes the sidecar, which serves plain text and no keys; remove it
  metrics.podMonitor.tlsConfig: *scrape
  disasterRecovery.enabled: set backup.url instead, or backup.existingClaim with file:///backup; a restore then needs restore.from (docs/operations/backup.md)

  startFromSnapshot.enabled: set restore.existingClaim to the claim, restore.from to /restore/ and the file's name, and restore.token (docs/operations/restore.md#restore-a-snapshot-file)
  diagnosticMode.enabled: "the images have no shell: mount the volume in another pod (docs/operations/recovery.md#copy-the-files-from-the-volume)"
  resourcesPreset: set core.resources instead
  customStartupProbe: set core.startupProbe instead
  customReadinessProbe: set core.readinessProbe instead
  customLivenessProbe: set core.liveness and core.livenessProbe instead
  image.repository: 'moved to core.image.repository and sidecar.image.repository; set it to ""'
  image.digest: moved to core.image.digest and sidecar.image.digest
  image.debug: set logLevel to debug instead
  configuration: &settings "this chart has a value for each setting: see its README"
  existingConfigmap: *settings
  configFileConfigMap: *settings
  envVarsConfigMap: moved to extraEnvVarsCM; rename its variables from ETCD_ to METASTORE_
  maxProcs: set core.servingThreads instead
  command: &program the images have one program each; set this chart's values or extraEnvVars instead
  args: *program
  kubeVersion: "remove it; `helm template` has the option --kube-version"
  hostAliases: core looks up only its peers and the host of tracing.endpoint; write that host's IP address there instead
  lifecycleHooks: core has its own preStop hook; set core.preStopSeconds instead
  shareProcessNamespace: "to see the processes of core, use `kubectl debug --target=core` instead"
  automountServiceAccountToken: &token only the sidecar has a token; if one of sidecars needs it, add a projected volume to extraVolumes
  serviceAccount.automountServiceAccountToken: *token
  serviceAccount.labels: set commonLabels instead
  statefulsetLabels: set commonLabels instead
  updateStrategy.rollingUpdate: &partition pods restart one at a time; to choose which, set updateStrategy.type to OnDelete
  statefulset.rollingUpdatePartition: *partition
  extraVolumeClaimTemplates: create the claim with extraDeploy, and name it in extraVolumes
  containerPorts.metrics: moved to containerPorts.sidecar
  service.nodePorts.metrics: add a Service of type NodePort for containerPorts.sidecar to extraDeploy
  service.loadBalancerIP: set the address in service.annotations, with the annotation of your load balancer
  service.loadBalancerClass: add a Service with this class to extraDeploy
  service.externalIPs: add a Service with these addresses to extraDeploy
  service.extraPorts: add a Service with these ports to extraDeploy
  networkPolicy.ingressNSMatchLabels: set networkPolicy.clients instead
  networkPolicy.ingressNSPodMatchLabels: set networkPolicy.clients instead
  metrics.podAnnotations: moved to podAnnotations; metrics are at containerPorts.sidecar
  metrics.podMonitor.namespace: the release's namespace has it; select that with podMonitorNamespaceSelector of your Prometheus
  metrics.podMonitor.relabelings: set metrics.podMonitor.metricRelabelings instead, or add a PodMonitor to extraDeploy
  metrics.prometheusRule.namespace: the release's namespace has it; select that with ruleNamespaceSelector of your Prometheus
  networkPolicy.allowExternal: list who may connect in networkPolicy.clients instead

harmless:
  resourcesPreset: none
  containerPorts.metrics: 9090
  metrics.podMonitor.scheme: http

refusedIfFalse:
  readinessProbe.enabled: without the probe a rollout or a drain could take the quorum; set it to true

# Variables of extraEnvVars, behind ETCD_ or METASTORE_. They are refused unless they are false or empty.
refusedVariables:
  ^(PEER_)?(AUTO_TLS|CLIENT_CERT_AUTH|(CERT|KEY|TRUSTED_CA)_FILE|(CLIENT_)?(CRL_FILE|CERT_ALLOWED_\w+))$: set the values under auth.client or auth.peer instead
  ^ROOT_PASSWORD(_FILE)?$: set auth.rbac.rootPassword or auth.rbac.existingSecret instead
  ^DISCOVERY(_ENDPOINTS|_SRV|_TOKEN)?$: members find each other by the headless Service; remove it
  ^CONFIG_FILE$: *settings

# Accepted without effect, because the pods have nothing that the value could change. NOTES.txt names those that are set.
ignored:
  - defrag
  - preUpgradeJob
  - removeMemberOnContainerTermination
  - volumePermissions.image.pullPolicy
  - volumePermissions.image.pullSecrets
  - volumePermissions.resourcesPreset
  - volumePermissions.securityContext
  - volumePermissions.containerSecurityContext
  - usePasswordFiles
  - podManagementPolicy
  - statefulset.podManagementPolicy
  - startupProbe.initialDelaySeconds
  - readinessProbe.initialDelaySeconds
  - livenessProbe.initialDelaySeconds
  - service.ports.peer
  - service.peerPort
  - service.ports.metrics
  - service.nodePorts.peer
  - service.nodePorts.peerPort
  - service.peerPortNameOverride
  - service.metricsPortNameOverride
  - service.sessionAffinity
  - service.sessionAffinityConfig
  - networkPolicy.allowExternalEgress
  - metrics.useSeparateEndpoint

# Accepted silently.
accepted:
  # The pods are like that in any case, or the template reads the value itself.
  - service.enabled
  - metrics.enabled
  - startupProbe.enabled
  - startupProbe.successThreshold
  - livenessProbe.enabled
  - livenessProbe.successThreshold
  - persistentVolumeClaimRetentionPolicy.enabled
  # Details of what `refused` keeps switched off.
  - diagnosticMode.command
  - diagnosticMode.args
  - disasterRecovery.cronjob
  - disasterRecovery.pvc
  - disasterRecovery.debug
  - startFromSnapshot.existingClaim
  - startFromSnapshot.snapshotFilename
  # Keys that a parent chart has among etcd's values, and reads itself. APISIX:
  - prefix
  - timeout
  - auth.tls.enabled
  - auth.tls.existingSecret
  - auth.tls.certFilename
  - auth.tls.certKeyFilename
  - auth.tls.verify
  - auth.tls.sni
  # Milvus:
  - name
  # Mayastor:
  - externalUrl
  - localpvScConfig
  - debug
  - persistence.reclaimPolicy
