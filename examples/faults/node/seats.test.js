const assert = require("node:assert/strict");
const { after, before, test } = require("node:test");
const { startCluster } = require("./cluster");
const { reserve, reserveReplicated } = require("./seats");

let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster?.stop());

const SEAT = "seat:{b}:12"; // Its slot, 3300, starts on master-1.

async function aSplitBrainConfirmsOnlyWhatIsStored(book) {
  const { control } = cluster;
  await control.call("RESET");
  const confirmed = [];

  // master-1 does not know yet that it is alone, and accepts writes.
  await control.call("PARTITION", "master-1", "--unnoticed");
  if (await book(cluster.connect(0), SEAT, "ann")) confirmed.push("ann");

  // The majority promotes its replica, which has never heard of Ann.
  await control.call("PARTITION", "master-1");
  const majority = cluster.connect(1);
  if (await book(majority, SEAT, "bob")) confirmed.push("bob");

  await control.call("HEAL");
  const owner = await majority.get(SEAT);
  assert.deepEqual(confirmed.filter((customer) => customer !== owner), [], `the seat belongs to ${owner}`);
  assert.ok(await book(majority, "seat:{b}:13", "eve"), "a healthy cluster sells seats");
}

test("seats: bug", () => aSplitBrainConfirmsOnlyWhatIsStored(reserve));
test("seats: fix", () => aSplitBrainConfirmsOnlyWhatIsStored(reserveReplicated));
