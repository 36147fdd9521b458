"""A real Kubernetes API server stores its objects in metastore (`make test-kubernetes`).

The tests require Go, which builds kube-apiserver and kube-controller-manager unless METASTORE_KUBERNETES_DIR names a
directory with both. test_on_the_pod.py also requires root, and is the only module that uses ../pod. In the other
modules, the stores are processes on loopback. The tests of a module share a cluster, so do not run them with `-n`.

Each test prints what it has measured, which `-rfEsP` shows. METASTORE_ACCIDENTS_LONG=1 runs each procedure of the
manual ten times, checks the objects a minute later, and keeps a tenant above its quota for five minutes.
"""
