# shellcheck shell=sh
# The service in APISIX's compose file, with a link to a Service named etcd.
export ETCD_ENABLE_V2=true ALLOW_NONE_AUTHENTICATION=yes ETCD_PORT=tcp://127.0.0.1:2379
export ETCD_LISTEN_CLIENT_URLS="http://127.0.0.1:$CLIENT" ETCD_LISTEN_PEER_URLS="http://127.0.0.1:$PEER"
export ETCD_ADVERTISE_CLIENT_URLS="http://127.0.0.1:$CLIENT"
exec etcd
