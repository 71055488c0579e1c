// Commands through node-redis.
const assert = require("node:assert/strict");
const connect = require("./node_redis_connect");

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
