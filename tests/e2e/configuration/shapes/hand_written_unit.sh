# shellcheck shell=sh
# A unit that mixes Go's spellings.
export ETCD_UNSUPPORTED_ARCH=arm64
exec etcd --name cp --data-dir=./x -listen-client-urls "http://127.0.0.1:$CLIENT" \
  -advertise-client-urls="http://127.0.0.1:$CLIENT" --listen-peer-urls "http://127.0.0.1:$PEER" \
  --enable-pprof --logger zap --log-outputs stderr
