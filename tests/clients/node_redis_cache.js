// The client-side cache of node-redis. The argument is "node" or "cluster".
const assert = require("node:assert/strict");
const { once } = require("node:events");
const { createClient, createCluster } = require("redis");

const url = process.env.REDIS_PLAIN_URL;

async function connect(options) {
  const client =
    process.argv[2] === "cluster"
      ? createCluster({ rootNodes: [{ url }], ...options })
      : createClient({ url, ...options });
  await client.connect();
  return client;
}

async function main() {
  const [reader, writer] = [await connect({ RESP: 3, clientSideCache: {} }), await connect({})];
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
