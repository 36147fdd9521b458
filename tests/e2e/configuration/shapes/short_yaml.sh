# shellcheck shell=sh
# A short file, which a variable names.
cat >one.yml <<END
name: one
data-dir: ./one
listen-client-urls: http://127.0.0.1:$CLIENT
advertise-client-urls: http://127.0.0.1:$CLIENT
listen-peer-urls: http://127.0.0.1:$PEER
END
export ETCD_CONFIG_FILE=one.yml
exec etcd
