metrics:
  serviceMonitor:
    enabled: true
    interval: 15s
    metricRelabelings:
    - {action: labeldrop, regex: instance}
  prometheusRule: {enabled: true}
