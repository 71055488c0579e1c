const assert = require("node:assert/strict");
const { after, before, test } = require("node:test");
const { startCluster } = require("./cluster");
const { credit, creditOnce } = require("./wallet");

let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster?.stop());

async function aLostReplyCreditsOnce(pay) {
  await cluster.control.call("RESET");
  const redis = cluster.connect();

  await cluster.control.call("LOSE-REPLY", "--key", "wallet:ann");
  await pay(redis, "wallet:ann", "payment-17", 950);

  assert.equal(await redis.get("wallet:ann"), "950");
}

test("wallet: bug", () => aLostReplyCreditsOnce(credit));
test("wallet: fix", () => aLostReplyCreditsOnce(creditOnce));
