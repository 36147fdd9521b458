"""Control planes of kubeadm on the hosts, and the scenarios that follow docs/deploy/kubeadm*.md on them.

`supplies` fetches the programs and builds the images, a `node` is one host with them, and a `cluster` is what kubeadm
makes of the nodes. `reader` pastes the pages' blocks, and `writer` is the client whose writes must survive.
"""
