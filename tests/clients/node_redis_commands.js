// Commands through node-redis. The argument is "node" or "cluster".
const assert = require("node:assert/strict");
const { createClient, createCluster } = require("redis");

const url = process.env.REDIS_PLAIN_URL;

async function connect() {
  const client = process.argv[2] === "cluster" ? createCluster({ rootNodes: [{ url }] }) : createClient({ url });
  await client.connect();
  return client;
}

async function main() {
  const client = await connect();
  assert.deepEqual(await client.multi().set("a", "1").incr("a").exec(), ["OK", 2]);
  assert.equal(await client.eval("return redis.call('INCR', KEYS[1])", { keys: ["b"] }), 1);

  await client.zAdd("c", { score: 1.1, value: "m" });
  assert.deepEqual(await client.zRankWithScore("c", "m"), { rank: 0, score: 1.1 });

  await client.hSet("h", "f", "v");
  assert.deepEqual(await client.hExpire("h", ["f", "missing"], 1000), [1, -2]);
  assert.deepEqual({ ...(await client.hGetAll("h")) }, { f: "v" });

  const subscriber = await connect();
  let receive;
  const message = new Promise((resolve) => (receive = resolve));
  await subscriber.sSubscribe("news", receive);
  await client.sPublish("news", "hello");
  assert.equal(await message, "hello");

  await Promise.all([client.close(), subscriber.close()]);
  console.log("passed");
}

main();
