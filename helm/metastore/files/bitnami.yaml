# Values of Bitnami's chart for etcd (version 12) that this chart does not have, with what to do about each.
# templates/_refuse.tpl prints the advice if the value is set to more than `false` or nothing. Empty advice: the
# value is accepted, because the pod is like that in any case, or has nothing that the value could change.
resources: moved to core.resources and sidecar.resources
resourcesPreset: set core.resources instead
startupProbe: moved to core.startupProbe and sidecar.startupProbe
readinessProbe: moved to core.readinessProbe
livenessProbe: moved to core.livenessProbe and sidecar.livenessProbe
customStartupProbe: set core.startupProbe instead
customReadinessProbe: set core.readinessProbe instead
customLivenessProbe: set core.liveness and core.livenessProbe instead
extraVolumeMounts: moved to core.extraVolumeMounts
image.repository: moved to core.image.repository and sidecar.image.repository
image.digest: moved to core.image.digest and sidecar.image.digest
image.debug: set logLevel to debug instead
configuration: "this chart has a value for each setting: see its README"
existingConfigmap: "this chart has a value for each setting: see its README"
maxProcs: set core.servingThreads instead
command: the images have one program each; set this chart's values or extraEnvVars instead
args: the images have one program each; set this chart's values or extraEnvVars instead
kubeVersion: "remove it; `helm template` has the option --kube-version"
hostAliases: core looks up only the host of tracing.endpoint; write its IP address there instead
lifecycleHooks: core has its own preStop hook; set core.preStopSeconds instead
shareProcessNamespace: "to see the processes of core, use `kubectl debug --target=core` instead"
automountServiceAccountToken: the pod has no token; if one of sidecars needs it, add a projected volume to extraVolumes
podManagementPolicy: ""
defrag: ""
preUpgradeJob: ""
removeMemberOnContainerTermination: ""
volumePermissions: ""
extraVolumeClaimTemplates: create the claim with extraDeploy, and name it in extraVolumes
usePasswordFiles: ""
persistentVolumeClaimRetentionPolicy.enabled: ""
containerPorts.metrics: moved to containerPorts.sidecar
service.enabled: ""
service.ports.peer: ""
service.ports.metrics: ""
service.nodePorts.peer: ""
service.nodePorts.metrics: add a Service of type NodePort for containerPorts.sidecar to extraDeploy
service.clientPortNameOverride: "the port is called client; for another name, add a Service to extraDeploy"
service.peerPortNameOverride: ""
service.metricsPortNameOverride: ""
service.loadBalancerIP: set the address in service.annotations, with the annotation of your load balancer
service.loadBalancerClass: add a Service with this class to extraDeploy
service.externalIPs: add a Service with these addresses to extraDeploy
service.extraPorts: add a Service with these ports to extraDeploy
service.sessionAffinity: ""
service.sessionAffinityConfig: ""
networkPolicy.allowExternal: set networkPolicy.clients instead
networkPolicy.allowExternalEgress: ""
networkPolicy.ingressNSMatchLabels: set networkPolicy.clients instead
networkPolicy.ingressNSPodMatchLabels: set networkPolicy.clients instead
metrics.enabled: ""
metrics.useSeparateEndpoint: ""
metrics.podAnnotations: moved to podAnnotations
metrics.podMonitor.namespace: the release's namespace has it; select that with podMonitorNamespaceSelector of your Prometheus
metrics.podMonitor.relabelings: set metrics.podMonitor.metricRelabelings instead, or add a PodMonitor to extraDeploy
metrics.podMonitor.scheme: ""
metrics.podMonitor.tlsConfig: TLS is not supported yet
metrics.prometheusRule.namespace: the release's namespace has it; select that with ruleNamespaceSelector of your Prometheus
metrics.prometheusRule.rules: moved to metrics.prometheusRule.extraRules
serviceAccount.labels: set commonLabels instead
serviceAccount.automountServiceAccountToken: the pod has no token; if one of sidecars needs it, add a projected volume to extraVolumes
auth.rbac.create: users and passwords are not supported yet; set it to false, and restrict networkPolicy.clients
auth.rbac.rootPassword: users and passwords are not supported yet
auth.rbac.existingSecret: users and passwords are not supported yet
auth.client.secureTransport: TLS is not supported yet
auth.client.enableAuthentication: TLS is not supported yet
disasterRecovery.enabled: scheduled backups are not supported yet; docs/operations/backup.md has other ways
startFromSnapshot.enabled: "not supported yet: copy the data with `etcdctl make-mirror` (docs/operations/migration.md)"
diagnosticMode.enabled: "the images have no shell: mount the volume in another pod (docs/operations/recovery.md)"
