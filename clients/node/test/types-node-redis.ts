// Only the long run compiles this file, because the types of node-redis take several seconds.
import { Executor } from "idemd";
import { createClient, createCluster, createSentinel } from "redis";

new Executor(createClient(), { prefix: "p:" });
new Executor(createCluster({ rootNodes: [] }), { prefix: "p:" });
new Executor(createSentinel({ name: "idem", sentinelRootNodes: [] }), { prefix: "p:" });
