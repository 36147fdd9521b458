# Everything for the Prometheus operator and Grafana.
metrics:
  detail: extensive
  podMonitor: {enabled: true, additionalLabels: {release: prometheus}, metricRelabelings: [{action: labeldrop, regex: instance}]}
  prometheusRule:
    enabled: true
    additionalLabels: {release: prometheus}
    alertLabels: {team: storage}
    runbookUrl: https://example.org/operations/alerts.md
    disabled: [MetastoreDiskWarn]
    extraRules: [{record: metastore:keys, expr: max(etcd_debugging_mvcc_keys_total)}]
  dashboard: {enabled: true, annotations: {grafana_folder: Storage}}
