# shellcheck shell=sh
# A file in the manner of etcd's sample: empty values, blocks and lists. It silences the flag.
cat >etcd.yml <<END
name: 'full'
data-dir:
wal-dir:
listen-client-urls: https://127.0.0.1:$CLIENT
advertise-client-urls: https://127.0.0.1:$CLIENT
listen-peer-urls: http://127.0.0.1:$PEER
initial-advertise-peer-urls: http://127.0.0.1:$PEER
initial-cluster:
initial-cluster-state: 'new'
discovery:
discovery-srv:
cors:
proxy: 'off'
proxy-read-timeout: 0
heartbeat-interval: 100
quota-backend-bytes: 0
watch-progress-notify-interval: 5000000000
force-new-cluster: false
auto-compaction-mode: periodic
auto-compaction-retention: "1"
log-outputs: [stderr]
cipher-suites:
  - TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
  - TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
client-transport-security:
  cert-file: tls.crt
  key-file: tls.key
  trusted-ca-file: ca.crt
  client-cert-auth: true
  auto-tls: false
peer-transport-security:
  cert-file:
  key-file:
  client-cert-auth: false
  allowed-cn:
a-key-of-another-tool: 1
END
exec etcd --config-file etcd.yml --name silenced
