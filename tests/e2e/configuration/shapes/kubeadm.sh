# shellcheck shell=sh
# The command of kubeadm's static pod.
exec etcd --name=node-1 --data-dir="$PWD/var/lib/etcd" \
  --listen-client-urls="https://127.0.0.1:$CLIENT,https://127.0.0.2:$CLIENT" \
  --advertise-client-urls="https://127.0.0.1:$CLIENT" \
  --listen-peer-urls="https://127.0.0.1:$PEER" \
  --initial-advertise-peer-urls="https://127.0.0.1:$PEER" \
  --initial-cluster="node-1=https://127.0.0.1:$PEER" \
  --listen-metrics-urls="http://127.0.0.1:$METRICS" \
  --cert-file=tls.crt --key-file=tls.key --trusted-ca-file=ca.crt --client-cert-auth=true \
  --peer-cert-file=tls.crt --peer-key-file=tls.key --peer-trusted-ca-file=ca.crt \
  --peer-client-cert-auth=true --feature-gates=InitialCorruptCheck=true --snapshot-count=10000 \
  --watch-progress-notify-interval=5s
