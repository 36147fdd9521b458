podSecurityContext: {fsGroup: null, runAsUser: null, runAsGroup: null}
