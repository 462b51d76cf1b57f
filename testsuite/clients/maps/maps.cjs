(async () => {
  const url = `redis://127.0.0.1:${process.env.PORT}`;
  for (const protocol of [2, 3]) {
    const nodeRedis = await require("redis").createClient({ url, RESP: protocol }).connect();
    for (const { from, to, master } of await nodeRedis.clusterSlots()) console.log(`${from} ${to} ${master.port}`);
    const ioredis = new (require("ioredis").Cluster)([url], { lazyConnect: true, slotsRefreshTimeout: 20000, redisOptions: { protocol } });
    await ioredis.connect();
    const ports = ioredis.slots.map(([primary]) => primary.split(":")[1]);
    for (const port of new Set(ports)) console.log(`${ports.indexOf(port)} ${ports.lastIndexOf(port)} ${port}`);
  }
  process.exit(0);
})();
