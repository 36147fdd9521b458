{replicaCount: 3, podAntiAffinityPreset: hard}
