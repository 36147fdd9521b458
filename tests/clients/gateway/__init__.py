"""The JSON gateway of core responds as that of etcd does."""
