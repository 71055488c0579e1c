// The client-side cache of node-redis.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const connect = require("./node_redis_connect");

async function main() {
  const [reader, writer] = [await connect({ RESP: 3, clientSideCache: {} }), await connect()];
  await writer.set("k", "old");
  for (let count = 0; count < 5; count++) assert.equal(await reader.get("k"), "old");
  const { hitCount, missCount } = reader.clientSideCache.stats();
  assert.deepEqual([hitCount, missCount], [4, 1]);

  const invalidation = once(reader.clientSideCache, "invalidate");
  await writer.set("k", "new");
  await invalidation;
  assert.equal(await reader.get("k"), "new");

  await Promise.all([reader.close(), writer.close()]);
  console.log("passed");
}

main();
