global:
  compatibility:
    openshift: {adaptSecurityContext: force}
