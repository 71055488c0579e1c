// The bug: a master that is partitioned from its replica still answers OK, and the failover discards that write.
exports.reserve = async (redis, seat, customer) => (await redis.set(seat, customer, "NX")) === "OK";

// The fix: confirm the seat only when the replica has it. The pipeline keeps WAIT on the connection of SET.
exports.reserveReplicated = async (redis, seat, customer) => {
  const [[, reply], [, replicas]] = await redis.pipeline().set(seat, customer, "NX").wait(1, 1000).exec();
  return reply === "OK" && replicas >= 1;
};
