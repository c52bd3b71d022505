# Settings for Prometheus. Each cluster is one job, with "quorate" in its name.
global:
  scrape_interval: 15s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: quorate
    # About a dozen series for each log. The dashboard in grafana.json expects this form.
    params: {form: [compact]}
    static_configs:
      - targets: ["127.0.0.1:19001", "127.0.0.1:19002", "127.0.0.1:19003"]
