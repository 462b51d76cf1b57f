import os

import redis

for protocol in 2, 3:
    client = redis.RedisCluster("127.0.0.1", int(os.environ["PORT"]), protocol=protocol, decode_responses=True)
    for (first, last), nodes in client.cluster_slots().items():
        print(first, last, nodes["primary"][1])
    for shard in client.cluster_shards():
        # Only with RESP2, the parser makes pairs of the slots.
        print(*(shard["slots"][0] if protocol == 2 else shard["slots"]), shard["nodes"][0]["port"])
    for address, node in client.cluster_nodes().items():
        for first, last in node["slots"]:
            print(first, last, address.split(":")[1])
