"""The same commands of etcdctl go to etcd and to core, and must print the same."""
