apiVersion: v2
name: metastore
description: A durable store that speaks etcd's v3 API, with its operator in the pod.
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.28.0-0"
keywords: [etcd, key-value, metastore, database]
annotations:
  artifacthub.io/category: database
  artifacthub.io/license: Apache-2.0
  artifacthub.io/prerelease: "true"
