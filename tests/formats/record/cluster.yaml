apiVersion: shardline/v1
cluster: bank
shards: 2
local: {buffer_pool_mib: 32, compute: 0}
databases:
  bank:
    tables:
      account: {shard_by: hash(id)}
      entry: {shard_by: hash(account_id), colocate: account}
      ledger:
        shard_by: range(booked_on)
        ranges:
          - {less_than: "2026-01-01", on: s1}
          - {on: s2}
      branch:
        shard_by: list(region)
        lists:
          - {in: [north, east], on: s1}
        default: s2
      currency: {broadcast: true}
      settings: {single: s1}
users:
  root: {password: ""}
  report: {password: "example", rights: ["SELECT ON bank.*"]}
limits: {shard_connections_max: 32}
settings: {read_consistency: committed}
policies: {failover: suggest}
