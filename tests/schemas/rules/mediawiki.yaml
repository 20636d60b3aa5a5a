# Revisions by page, although their primary key is their own id; links by their source page.
apiVersion: shardline/v1
shards: 3
databases:
  mediawiki:
    create: false
    tables:
      revision: {shard_by: hash(rev_page)}
      text: {shard_by: hash(old_id)}
      logging: {shard_by: hash(log_id)}
      pagelinks: {shard_by: hash(pl_from)}
      categorylinks: {shard_by: hash(cl_from), colocate: pagelinks}
