# Mail and contacts by user, with cascading foreign keys to the single table of users.
apiVersion: shardline/v1
shards: 3
databases:
  roundcube:
    create: false
    tables:
      cache_messages: {shard_by: hash(user_id)}
      contacts: {shard_by: hash(user_id), colocate: cache_messages}
      session: {shard_by: hash(sess_id)}
