# Alerting rules for a scrape job named shardline that lists every proxy.
groups:
  - name: shardline
    rules:
      - alert: ShardlineProxyDown
        expr: up{job="shardline"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Proxy {{ $labels.instance }} does not answer"
      - alert: ShardlineErrorRateHigh
        expr: sum by (job) (rate(shardline_proxy_errors_total[5m])) / sum by (job) (rate(shardline_proxy_statements_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "More than 5% of the statements fail"
      - alert: ShardlineLatencyHigh
        expr: histogram_quantile(0.99, sum by (job, le) (rate(shardline_proxy_statement_seconds_bucket[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 latency is above 1 s"
      - alert: ShardlinePoolExhausted
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(shardline_proxy_checkout_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Statements on {{ $labels.instance }} wait for connections to the shards"
      - alert: ShardlineTransactionInDoubt
        expr: shardline_proxy_undecided_oldest_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A distributed transaction has been in doubt for more than a minute"
      - alert: ShardlineTransactionStuck
        expr: shardline_proxy_stuck_rows > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A branch cannot be compensated; see shardline txn list"
      - alert: ShardlineAtomicityViolated
        expr: increase(shardline_audit_transactions_total{verdict="violation"}[1h]) > 0
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "A distributed transaction was not atomic"
      - alert: ShardlineSelfCheckDiffers
        expr: increase(shardline_proxy_self_checks_total{outcome="different"}[1h]) > 0
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "Two plans of one query gave different results"
      - alert: ShardlineSqlAuditLosing
        expr: increase(shardline_proxy_sql_audit_lost_total[5m]) > 0
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "Proxy {{ $labels.instance }} loses SQL audit entries"
