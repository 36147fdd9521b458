{replicaCount: 3, recoverFrom: store-metastore-0}
