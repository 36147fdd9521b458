prefixQuotas:
- {prefix: /tenant-1/, bytes: 1GiB}
- {prefix: /tenant-1/events/, bytes: 256MiB}
