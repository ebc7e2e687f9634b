// Arranges the node's verdict on the cluster for drawing. The rules behind it are the server's, in health/verdict.rs.

const COLOURS = { well: "good", warning: "warn", problem: "warn", outage: "bad" };
/** For each kind of finding, the entry under "What it means" that explains it. */
const ANCHORS = {
  controller: "source", disk: "disk", cleaning: "disk", store: "node", network: "node", leader: "majority", locks: "across", replicas: "replica",
  upgrade: "upgrade", zone: "zone", "archive-late": "archive", "archive-incomplete": "archive", backup: "archive", "safe-point": "hold",
  saturated: "saturated", quota: "quota", "key-space": "key-space",
};
const RATES_OVER_MS = 20_000;

/** Adds the key spaces' totals of calls and errors to `earlier`, which has the recent samples by name. A total is a sum over the nodes
 * that answer, so samples are dropped when it falls, or when other nodes are up. */
function sampleCalls(earlier, health, at) {
  const down = String(health["stores-down"]);
  return new Map((health["key-space-rows"] ?? []).filter((row) => row.calls != null).map(({ name, calls, errors }) => {
    const samples = earlier.get(name) ?? [];
    const last = samples.at(-1);
    const goesOn = last?.down === down && calls >= last.calls && !(errors < last.errors);
    const kept = goesOn ? samples.filter((sample) => sample === last || at - sample.at <= RATES_OVER_MS) : [];
    return [name, [...kept, { at, down, calls, errors }]];
  }));
}

function arrangeKeySpaces(rows, calls) {
  // Any call of a client creates `default`, and so does the first tenant. Alone and untouched it is no use of the cluster.
  const isUnused = (row) => row.name === "default" && row.revision <= 1 && !row.leases && !row.watches && row.level === "well";
  return (rows.every(isUnused) ? [] : rows).map((row) => {
    const samples = calls.get(row.name) ?? [];
    const [first, last] = [samples[0], samples.at(-1)];
    const rateOf = (total) => (first === last || first[total] == null || last[total] == null ? null : (1000 * (last[total] - first[total])) / (last.at - first.at));
    return {
      ...row,
      level: COLOURS[row.level] ?? "warn",
      state: row.condition ?? row.state,
      share: row.bytes != null && row["quota-bytes"] ? row.bytes / row["quota-bytes"] : null,
      history: row.revision == null ? null : Math.max(0, row.revision - (row.compacted ?? 1)),
      load: rateOf("calls") ?? row["operations-per-second"],
      failures: rateOf("errors"),
    };
  });
}

/** The protocols whose shards have data or load, by name. */
function usesOf(shards, keySpaces) {
  const protocol = ({ space }) => (!space ? "Redis" : space === "etcd" ? "etcd" : "TiKV");
  const all = [...Map.groupBy(shards, protocol)].map(([name, own]) => [name, { bytes: sum(own, (shard) => shard.bytes), load: sum(own, (shard) => shard.load) }]);
  const used = all.filter(([name, { bytes, load }]) => (name === "etcd" ? keySpaces.length : bytes || load));
  return new Map(used.sort(([, a], [, b]) => b.bytes - a.bytes));
}

/** `told` has the controller's config and moves, or is null. `registry` is the last list of stores that the controller gave:
 * the way to other nodes' pages is needed most when it is away. */
function arrange(here, health, told, registry, calls) {
  const rated = (row) => ({ level: COLOURS[row.level], state: row.condition });
  const nodes = health["store-rows"].map((row) => {
    const { http, labels } = registry.find((known) => known.store === row.store) ?? {};
    const group = told?.config.groups.find((group) => group.stores.includes(row.store))?.group;
    return { http, labels, ...row, ...rated(row), id: row.store, isUp: !health["stores-down"].includes(row.store), group };
  });
  const up = new Set(nodes.filter((node) => node.isUp).map((node) => node.id));
  const lacking = new Set(health["shards-under-replicated"]);
  const all = health["shard-rows"].map((row) => {
    const { shard: id, leader, stores, range, bytes, learners = [], pending = [] } = row;
    const roleOn = (node) => (!up.has(node) ? "bad" : node === leader ? "leader" : [...learners, ...pending].includes(node) ? "warn" : "follower");
    return { ...rated(row), id, leader, stores, range, bytes, roleOn, space: row["key-space"], load: row["operations-per-second"], isLed: leader != null, lacks: lacking.has(id) };
  });
  // The controller and the coordinators hold no keys, and are not counted as shards.
  const controller = all.find((shard) => shard.id === 0);
  const coordinators = all.filter((shard) => shard.space?.startsWith("coordinator"));
  const shards = all.filter((shard) => shard !== controller && !coordinators.includes(shard));
  for (const node of nodes) {
    node.holds = shards.filter((shard) => shard.stores.includes(node.id));
    node.leads = node.holds.filter((shard) => shard.leader === node.id);
  }
  const keySpaces = arrangeKeySpaces(health["key-space-rows"] ?? [], calls);
  const uses = usesOf(shards, keySpaces);
  return { here, told, nodes, shards, controller, coordinators, keySpaces, uses, isOnlyEtcd: uses.size === 1 && uses.has("etcd") };
}

function verdictOf(health, { nodes, shards }) {
  const [up, led] = [health["stores-up"], shards.filter((shard) => shard.isLed).length];
  const summary = `${up} of ${some(nodes.length, "node")} ${up === 1 ? "is" : "are"} up, and ${count(led)} of ${some(shards.length, "shard")} ${led === 1 ? "has" : "have"} a leader.`;
  const found = health.findings.map(({ level, kind, text }) => {
    const [fact, ...advice] = text.split("; ");
    return { level: COLOURS[level], fact: capital(fact), advice: advice.length ? sentence(advice.join("; ")) : "", about: ANCHORS[kind] };
  });
  return { level: COLOURS[health.level], headline: capital(health.headline), summary, found };
}
