# shellcheck shell=sh
# Debian's unit, with the ports in /etc/default/etcd.
export ETCD_NAME=host ETCD_DATA_DIR="$PWD/var/lib/etcd/default"
export ETCD_LISTEN_CLIENT_URLS="http://127.0.0.1:$CLIENT" ETCD_LISTEN_PEER_URLS="http://127.0.0.1:$PEER"
export ETCD_ADVERTISE_CLIENT_URLS="http://127.0.0.1:$CLIENT"
exec etcd
