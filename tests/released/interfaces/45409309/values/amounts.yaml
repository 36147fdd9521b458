prefixQuotas:
- {prefix: /jobs/, bytes: 1G, keys: '200_000'}
- {prefix: /locks/, bytes: 1048576}
prefixQuotasTrial:
- {prefix: /registry/, bytes: 1.5Gi}
rateLimits:
- {class: read, bytesPerSecond: 500M, burst: 1G}
rateLimitsTrial:
- {class: write, bytesPerSecond: 64Mi}
