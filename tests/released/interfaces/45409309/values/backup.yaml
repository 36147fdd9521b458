backup:
  url: s3://backups/shop
  recipients: [age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p]
  decryption: {existingSecret: backup-key}
  existingSecret: backup-credentials
  s3: {endpoint: 'https://s3.example.org:9000', region: here}
  ca: {existingConfigMap: trusted}
  verify:
    scratch: {storageClass: fast}
restore: {from: 's3://backups/shop/5e1f0c2a9b7d4e63', to: '2026-03-01T12:00:00Z', token: '2026-03-01'}
