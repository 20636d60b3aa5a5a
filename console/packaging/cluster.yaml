# Example three-host cluster. Run `shardline cluster check`, then `shardline cluster deploy`.
# See docs/operations/deploy.md.
apiVersion: shardline/v1
cluster: bank
hosts:
  db1: {address: 10.0.0.1}
  db2: {address: 10.0.0.2}
  db3: {address: 10.0.0.3}
shards:
  s1: {primary: "db1:3311", replicas: ["db2:3311", "db3:3311"]}
  s2: {primary: "db2:3312", replicas: ["db3:3312", "db1:3312"]}
databases:
  bank:
    tables:
      account: {shard_by: hash(customer_id)}
users:
  app: {password: "${APP_PASSWORD}"}
