"""Control planes of kubeadm on the hosts, and the scenarios that follow docs/deploy/kubeadm*.md on them.

`make test-kubeadm` runs them. A client writes ConfigMaps through every API server meanwhile. After each step, no
acknowledged write may be missing, and the members' hashes must be equal.

`supplies` fetches the programs and builds the images, a `node` is one host with them, and a `cluster` is what kubeadm
makes of the nodes. `reader` pastes the pages' blocks, and `writer` is the client whose writes must survive.
"""
