# shellcheck shell=sh
# Variables that the scripts of Bitnami's image read.
export ETCD_ROOT_PASSWORD=word ETCD_DATA_DIR="$PWD/bitnami/data" ETCD_BCRYPT_COST=4
export ETCD_ON_K8S=no ETCD_START_FROM_SNAPSHOT=no ETCD_DISASTER_RECOVERY=no
export ETCD_LISTEN_CLIENT_URLS="http://127.0.0.1:$CLIENT" ETCD_LISTEN_PEER_URLS="http://127.0.0.1:$PEER"
export ETCD_ADVERTISE_CLIENT_URLS="http://127.0.0.1:$CLIENT"
exec etcd
