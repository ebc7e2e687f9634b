// node-redis's calls on documents and Bloom filters, at the address in the first argument.

const { deepStrictEqual: equal } = require("node:assert");
const { createClient } = require("redis");

async function check(RESP) {
  const client = await createClient({ url: `redis://${process.argv[2]}`, RESP }).connect();
  const { json, bf } = client;
  const user = { name: "Zoë", visits: 1, tags: ["a"], admin: false };
  equal(await json.set("user", "$", user), "OK");
  equal(await json.set("user", "$", {}, { condition: "NX" }), null);
  equal(await json.get("user"), user);
  equal(await json.numIncrBy("user", "$.visits", 2), [3]);
  equal(await json.arrAppend("user", "$.tags", "b", { c: 1 }), [3]);
  equal(await json.arrPop("user", { path: "$.tags" }), [{ c: 1 }]);
  equal(await json.toggle("user", "$.admin"), [1]);
  equal(await json.type("user", { path: "$.name" }), ["string"]);
  equal(await json.merge("user", "$", { name: null }), "OK");
  equal(await json.objKeys("user"), ["visits", "tags", "admin"]);
  equal(await json.mSet([{ key: "other", path: "$", value: user }]), "OK");
  equal(await json.mGet(["user", "none", "other"], "$.visits"), [[3], null, [1]]);
  equal(await client.multi().json.del("user").json.get("user").exec(), [1, null]);
  equal(await bf.mAdd(`seen${RESP}`, ["a", "a"]), [true, false]);
  equal((await bf.info(`seen${RESP}`)).Capacity, 100);
  client.destroy();
}

check(2).then(() => check(3));
