# Three members on three nodes.
replicaCount: 3
podAntiAffinityPreset: hard
