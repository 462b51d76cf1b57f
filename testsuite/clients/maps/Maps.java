import io.lettuce.core.*;
import io.lettuce.core.cluster.models.partitions.ClusterPartitionParser;
import io.lettuce.core.cluster.models.slots.ClusterSlotsParser;
import io.lettuce.core.protocol.ProtocolVersion;
import java.util.List;
import redis.clients.jedis.*;

class Maps {
    static void print(List<?> slots, Object port) {
        if (!slots.isEmpty()) System.out.println(slots.get(0) + " " + slots.get(slots.size() - 1) + " " + port);
    }

    public static void main(String[] args) {
        int port = Integer.parseInt(System.getenv("PORT"));
        for (var protocol : List.of("RESP2", "RESP3")) {
            var config = DefaultJedisClientConfig.builder().protocol(RedisProtocol.valueOf(protocol)).timeoutMillis(20000).build();
            for (var shard : new Jedis("127.0.0.1", port, config).clusterShards())
                print(shard.getSlots().get(0), shard.getNodes().get(0).getPort());
            var client = io.lettuce.core.RedisClient.create("redis://127.0.0.1:" + port);
            client.setOptions(ClientOptions.builder().protocolVersion(ProtocolVersion.valueOf(protocol)).build());
            var lettuce = client.connect().sync();
            for (var range : ClusterSlotsParser.parse(lettuce.clusterSlots()))
                print(List.of(range.getFrom(), range.getTo()), range.getUpstream().getUri().getPort());
            for (var node : ClusterPartitionParser.parse(lettuce.clusterNodes())) print(node.getSlots(), node.getUri().getPort());
            for (var node : ClusterPartitionParser.parse(lettuce.clusterShards()))
                if (node.getRole().isUpstream()) print(node.getSlots(), node.getUri().getPort());
        }
        System.exit(0);
    }
}
