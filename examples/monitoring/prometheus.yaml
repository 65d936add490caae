global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yaml]

scrape_configs:
  # Nodes with metrics.listen.
  - job_name: tidal-prod
    static_configs:
      - targets: [node-a.example.com:9433, node-b.example.com:9433, node-c.example.com:9433]

  # `tidal backup run --metrics-listen`. Its job must not begin with tidal, or it would count as a cluster.
  - job_name: archive-prod
    static_configs:
      - targets: [backup.example.com:9434]

  # Or the nodes' own port, after `tidal certs issue client prometheus=reader --dir certs`.
  # Metrics need no grant, so give it no table.
  # - job_name: tidal-prod
  #   scheme: https
  #   tls_config:
  #     ca_file: certs/bundle.crt
  #     cert_file: certs/clients/prometheus/tls.crt
  #     key_file: certs/clients/prometheus/tls.key
  #   static_configs:
  #     - targets: [node-a.example.com:8433, node-b.example.com:8433, node-c.example.com:8433]
