# Scrapes the cluster of `henge up`. For another, list the address of every peer's HTTP frontend, never a load balancer's.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  # One job per cluster. The alert rules expect its name to begin with "henge".
  - job_name: henge
    static_configs:
      - targets: ["127.0.0.1:7501", "127.0.0.1:7502", "127.0.0.1:7503", "127.0.0.1:7504", "127.0.0.1:7505"]
    # If the peers use TLS, add these two lines, or every scrape gets status 400. Their certificates must name the targets.
    # scheme: https
    # tls_config: { ca_file: /etc/prometheus/henge-ca.pem }
    # If they require a token, as they do by default with TLS, add this one. docs/operate/production.md has the whole setup.
    # authorization: { credentials_file: /etc/prometheus/henge.token }
    # If a scrape gets status 421, add the target's host name to that peer's --http-allowed-hosts.
