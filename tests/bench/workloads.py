"""The loads on one member, which the sections `work` and `page` share."""

# Label, work, targets: (least ratio of operations, greatest ratio of CPU).
WORK = [
    ("put, 1 client", "put", (1.3, None)),
    ("put, 100 in flight", "put --connections 10 --in-flight 100", (2.3, 0.5)),
    ("put, 1000 in flight", "put --connections 20 --in-flight 1000", (2.6, 0.5)),
    ("get (linearizable), 1 client", "get", (None, None)),
    ("get (linearizable), 100", "get --connections 10 --in-flight 100", (1.6, 0.45)),
    ("get (serializable), 100", "serializable-get --connections 10 --in-flight 100", (None, None)),
    ("range of 1000 keys, 4", "range --connections 2 --in-flight 4", (4.0, None)),
    ("page: 1000 of all keys, 4", "page --connections 2 --in-flight 4", (6.0, None)),
    ("page at an older revision, 4", "page --connections 2 --in-flight 4 --revision {loaded}", (6.0, None)),
    ("txn (compare, put), 100", "txn --connections 10 --in-flight 100", (1.8, None)),
    ("20 % put 80 % get, 100", "mix --connections 10 --in-flight 100", (None, None)),
    ("get of 10 kB, 100", "get --connections 10 --in-flight 100 {big}", (None, None)),
    ("watch: 100 of everything (events)", "watch --streams 100 --connections 10", (3.0, None)),
]
