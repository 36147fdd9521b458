persistence: {existingClaim: store-data, size: 20Gi, sharedFilesystem: true}
initContainers:
- name: wait
  image: wait
  securityContext:
    allowPrivilegeEscalation: false
    capabilities:
      drop: [ALL]
sidecars:
- name: more
  image: more
  securityContext:
    allowPrivilegeEscalation: false
    capabilities:
      drop: [ALL]
extraVolumes:
- name: more
  emptyDir: {}
