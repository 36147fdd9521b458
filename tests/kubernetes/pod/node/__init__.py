"""A Kubernetes cluster of one real node, in namespaces of its own. `run` is its command line.

On the host: `packages` fetches the programs, and `host` creates the cgroups and the namespaces and removes them.
In the namespaces: `init` sets up the `mounts` and the `network`, and starts the `control_plane`, the `worker`, `dns`
and the provisioner of `volumes`.
"""
