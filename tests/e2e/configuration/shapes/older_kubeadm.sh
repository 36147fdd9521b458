# shellcheck shell=sh
# kubeadm's pod for etcd 3.5, without TLS. etcd 3.7 refuses the experimental flags.
exec etcd --name=node-1 --data-dir="$PWD/var/lib/etcd" \
  --listen-client-urls="http://127.0.0.1:$CLIENT" --advertise-client-urls="http://127.0.0.1:$CLIENT" \
  --listen-peer-urls="http://127.0.0.1:$PEER" --initial-advertise-peer-urls="http://127.0.0.1:$PEER" \
  --initial-cluster="node-1=http://127.0.0.1:$PEER" --listen-metrics-urls="http://127.0.0.1:$METRICS" \
  --experimental-initial-corrupt-check=true --experimental-watch-progress-notify-interval=5s \
  --snapshot-count=10000 --enable-v2=false --proxy=off
