persistence: {enabled: false, size: 2Gi}
networkPolicy: {enabled: false}
serviceAccount: {create: false}
containerSecurityContext: {enabled: true}
