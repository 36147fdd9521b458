name: one
data-dir: /var/lib/etcd
listen-client-urls: https://127.0.0.1:2379
advertise-client-urls: https://127.0.0.1:2379
heartbeat-interval: 200
election-timeout: 2000
quota-backend-bytes: 8589934592
watch-progress-notify-interval: 5000000000
auto-compaction-mode: revision
auto-compaction-retention: '1000'
client-transport-security:
  cert-file: /etc/etcd/server.crt
  key-file: /etc/etcd/server.key
  trusted-ca-file: /etc/etcd/ca.crt
  client-cert-auth: true
