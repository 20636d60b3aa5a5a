# The history tables, and the byte arrays, to which foreign keys of single tables lead.
apiVersion: shardline/v1
shards: 3
databases:
  camunda:
    create: false
    tables:
      ACT_HI_ACTINST: {shard_by: hash(PROC_INST_ID_)}
      ACT_HI_DETAIL: {shard_by: hash(ID_)}
      ACT_HI_PROCINST: {shard_by: hash(ID_)}
      ACT_HI_VARINST: {shard_by: hash(ID_)}
      ACT_GE_BYTEARRAY: {shard_by: hash(ID_)}
