# Measurements by item, and events, to which foreign keys of single tables lead.
apiVersion: shardline/v1
shards: 3
databases:
  zabbix:
    create: false
    tables:
      history: {shard_by: hash(itemid)}
      history_uint: {shard_by: hash(itemid), colocate: history}
      trends: {shard_by: hash(itemid), colocate: history}
      trends_uint: {shard_by: hash(itemid), colocate: history}
      events: {shard_by: hash(eventid)}
