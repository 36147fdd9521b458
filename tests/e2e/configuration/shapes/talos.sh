# shellcheck shell=sh
# Flags as Talos writes them: switches that are off, and the state of the cluster.
exec etcd --name=talos-1 --data-dir="$PWD/var/lib/etcd" --auto-tls=false --peer-auto-tls=false \
  --listen-client-urls="https://127.0.0.1:$CLIENT" --advertise-client-urls="https://127.0.0.1:$CLIENT" \
  --listen-peer-urls="https://127.0.0.1:$PEER" --initial-advertise-peer-urls="https://127.0.0.1:$PEER" \
  --initial-cluster="talos-1=https://127.0.0.1:$PEER" --initial-cluster-state=new \
  --cert-file=tls.crt --key-file=tls.key --trusted-ca-file=ca.crt --client-cert-auth=true \
  --peer-cert-file=tls.crt --peer-key-file=tls.key --peer-trusted-ca-file=ca.crt \
  --peer-client-cert-auth=true --feature-gates=InitialCorruptCheck=true,CompactHashCheck=true \
  --tls-min-version=TLS1.3
