follow:
  urls: ['https://old.example.org:2379']
  forward: false
  checkInterval: 30m
  user: standby
  existingSecret: old-user
  existingSecretPasswordKey: password
  tls: {existingSecret: old-tls, caFilename: source.crt}
networkPolicy:
  source:
    ports: [2379, 32379]
