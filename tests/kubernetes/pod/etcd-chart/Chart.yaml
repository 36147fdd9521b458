apiVersion: v2
name: etcd
description: A stand-in for version 12 of Bitnami's chart, with the same names, selectors, Secret and data directory.
version: 12.0.0
