sidecar: {native: false}
core: {liveness: sidecar, preStopSeconds: 0}
