# Everything about a post on one shard. The dump creates wp_posts after the tables that name it.
apiVersion: shardline/v1
shards: 3
databases:
  wordpress:
    create: false
    tables:
      wp_posts: {shard_by: hash(ID)}
      wp_postmeta: {shard_by: hash(post_id), colocate: wp_posts}
      wp_comments: {shard_by: hash(comment_post_ID), colocate: wp_posts}
      wp_commentmeta: {shard_by: hash(comment_id)}
