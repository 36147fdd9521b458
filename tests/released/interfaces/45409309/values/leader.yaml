replicaCount: 3
core: {leaderPriority: 'store-metastore-0=10,store-metastore-1=10', autoMoveLeader: false}
