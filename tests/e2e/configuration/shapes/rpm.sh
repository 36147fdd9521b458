# shellcheck shell=sh
# The RPM's etcd.conf, with an address that is not localhost.
export ETCD_NAME=default ETCD_DATA_DIR="$PWD/var/lib/etcd/default.etcd"
export ETCD_LISTEN_CLIENT_URLS="http://127.0.0.2:$CLIENT" ETCD_LISTEN_PEER_URLS="http://127.0.0.2:$PEER"
export ETCD_ADVERTISE_CLIENT_URLS="http://127.0.0.2:$CLIENT"
export ETCD_INITIAL_ADVERTISE_PEER_URLS="http://127.0.0.2:$PEER"
export ETCD_INITIAL_CLUSTER="default=http://127.0.0.2:$PEER"
export ETCD_INITIAL_CLUSTER_TOKEN=etcd-cluster ETCD_INITIAL_CLUSTER_STATE=new
exec etcd
