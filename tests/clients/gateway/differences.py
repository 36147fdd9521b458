"""Where core's gateway differs from etcd's. Each text stands in docs/reference/gateway.md or compatibility.md."""

ERROR_FIELDS = "Errors also have the keys of etcd 3.5"
UNKNOWN_ENUM = "An unknown name of an enum is refused"
INEXACT_INTEGER = "written with a fraction or an exponent"
BODY_LIMIT = "refused before it is decoded"
HEADER_LAST = "`header` follows `kvs`"

BROKEN_STREAM = "Malformed JSON in a stream returns 400"
EMPTY_WATCH = "a watch whose body has no request"
FULL_DUPLEX = "each request in a stream gets a response as it arrives"
STOP = "A member that stops ends all streams at once"

WEBSOCKET_UNARY = "over a websocket are answered"
WEBSOCKET_AUTHORIZATION = "A websocket takes its token from `Authorization` too"
COOKIE = "never from a cookie"
FOREIGN_ORIGIN = "A request whose `Origin` is not allowed is refused"
HOST_CASE = "The host whitelist ignores case"

EXPIRED_WAITER = "A waiter fails as soon as its key is deleted"
PROCLAIM = "`Proclaim` with `rev` 0"
DOWNGRADE = "`Downgrade` has no valid target"
MOVE_LEADER = "The response of MoveLeader has a header"
HEALTH_TYPE = "`/health` has the content type `application/json`"
