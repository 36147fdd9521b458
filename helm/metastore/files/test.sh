# The script of `helm test`. It needs an image with etcdctl and a POSIX shell. Kubernetes replaces two dollar signs
# in a row by one, so there are none here.
if [ -n "${PASSWORD_FILE-}" ]; then
  # `read` fails on a line without a line break.
  IFS= read -r password <"$PASSWORD_FILE" || true
  export ETCDCTL_USER=root ETCDCTL_PASSWORD="$password"
  # The login is part of the connection's 2 s, and hashing a password is slow on a busy node.
  export ETCDCTL_DIAL_TIMEOUT=10s
fi

etcdctl endpoint health

etcdctl put "$KEY" "$VALUE"
read_back=$(etcdctl get --print-value-only "$KEY")
[ "$read_back" = "$VALUE" ] || { echo "get: read '$read_back' after writing '$VALUE'"; exit 1; }
echo "get: $read_back"

# Older revisions may be compacted.
revision=$(etcdctl get --write-out=fields "$KEY" | while read -r name _ value; do
  case $name in '"ModRevision"') echo "$value" ;; esac
done)
# A watch does not end by itself: the command that it runs on the first event fails, which ends it.
seen=$(etcdctl watch --rev="$revision" "$KEY" -- sh -c 'echo "$ETCD_WATCH_EVENT_TYPE"; exit 1' 2>/dev/null || true)
case $seen in
  *PUT*) echo "watch: saw the put" ;;
  *) echo "watch: no event but '$seen'"; exit 1 ;;
esac

etcdctl del "$KEY" >/dev/null
echo "passed: health, put, get, watch, delete"
