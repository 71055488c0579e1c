// Commands through ioredis. The argument is "node" or "cluster".
const assert = require("node:assert/strict");
const { once } = require("node:events");
const Redis = require("ioredis");

const url = process.env.REDIS_PLAIN_URL;
const connect = () => (process.argv[2] === "cluster" ? new Redis.Cluster([url]) : new Redis(url));

async function main() {
  const client = connect();
  assert.deepEqual(await client.multi().set("a", "1").incr("a").exec(), [[null, "OK"], [null, 2]]);

  client.defineCommand("count", { numberOfKeys: 1, lua: "return redis.call('INCR', KEYS[1])" });
  assert.deepEqual([await client.count("b"), await client.count("b")], [1, 2]);

  await client.zadd("c", 1.1, "m");
  assert.equal(Number(await client.zscore("c", "m")), 1.1);

  await client.hset("h", "f", "v");
  assert.deepEqual(await client.hexpire("h", 1000, "FIELDS", 2, "f", "missing"), [1, -2]);
  assert.deepEqual(await client.hgetall("h"), { f: "v" });

  const subscriber = connect();
  await subscriber.subscribe("news");
  const message = once(subscriber, "message");
  await client.publish("news", "hello");
  assert.deepEqual(await message, ["news", "hello"]);

  await Promise.all([client.quit(), subscriber.quit()]);
  console.log("passed");
}

main();
