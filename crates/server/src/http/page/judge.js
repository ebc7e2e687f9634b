// Combines the reports of this node and of the controller, and rates the cluster's health as "good", "warn" or "bad".

/** `told` is the controller's account, or null. Of connections and leaders this node's is newer. `registry` is the last
 * list of stores that the controller gave: the way to other nodes' pages is needed most when it is away. */
function survey(overview, told, registry) {
  const here = overview.status.node;
  const nodes = surveyNodes(overview.status, told, registry);
  const all = surveyShards(overview, told, nodes);
  // The controller and the coordinators hold no keys, and are not counted as shards.
  const controller = all.find((shard) => shard.id === 0);
  const coordinators = all.filter((shard) => shard.keys?.startsWith("coordinator"));
  // Findings speak of one coordinator, so that is the one that fares worst.
  const coordinator = coordinators.find((shard) => !shard.isLed) ?? coordinators.find((shard) => shard.lacks) ?? coordinators[0];
  const shards = all.filter((shard) => shard !== controller && !coordinators.includes(shard));
  for (const node of nodes.values()) {
    node.holds = shards.filter((shard) => shard.stores.includes(node.id));
    node.leads = node.holds.filter((shard) => shard.leader === node.id);
  }
  return {
    here,
    told,
    nodes: [...nodes.values()].sort((a, b) => a.id - b.id),
    shards,
    controller,
    coordinator,
    coordinators,
  };
}

function surveyNodes({ node: here, version }, told, registry) {
  const { disk_sync_us, disk_peers_sync_us, disk_recovers_in_s, disk_hung_s } = here;
  const speed = here.disk_slow && { disk_sync_us, disk_peers_sync_us, disk_recovers_in_s, disk_hung_s };
  const own = { ...speed, store: here.store, version, ...here.addresses, connected: true, "free-bytes": here.disk_available_bytes, full: here.disk_full, slow: here.disk_slow };
  const rows = new Map();
  for (const row of [...(told?.stores ?? registry.map(({ store, http, labels, service }) => ({ store, http, labels, service }))), ...here.peers, own]) {
    const before = rows.get(row.store);
    rows.set(row.store, { ...before, ...row, client: row.client ?? before?.client });
  }
  const nodes = new Map();
  for (const [id, row] of rows) {
    if (row.service === "removed") continue;
    const hangs = row.disk_hung_s != null;
    const isUp = Boolean(row.connected) && row.state !== "down" && !hangs;
    const states = [
      [hangs, "bad", "disk hangs"],
      [row.state === "down", "bad", "down"],
      [!isUp, "bad", "out of reach"],
      [row.full, "warn", "disk full"],
      [row.slow || row.disk_sync_us != null, "warn", "disk slow"],
      [row.service === "draining", "good", "draining"],
      [true, "good", "up"],
    ];
    const [, level, state] = states.find(([holds]) => holds);
    const group = told?.config.groups.find((group) => group.stores.includes(id))?.group;
    nodes.set(id, { ...row, id, isUp, level, state, group });
  }
  return nodes;
}

function surveyShards({ routes, status }, told, nodes) {
  const reported = new Map((told?.shards ?? []).map((row) => [row.shard, row]));
  const rows = routes.map(([id, first, last, leader, stores, keys]) => ({ id, first, last, leader, stores, keys }));
  if (reported.has(0)) rows.push({ id: 0, leader: reported.get(0).leader });
  const isUp = (id) => nodes.get(id)?.isUp;
  const moving = new Set((told?.moves ?? []).map((move) => move.shard));
  return rows.map((known) => {
    const report = reported.get(known.id) ?? {};
    const { learners = [], pending = [], joint = [], bytes, "operations-per-second": load, "replicas-wanted": stated } = report;
    // A local replica that is being added or removed knows neither the other members nor the leader.
    const row = { ...known, stores: report.stores ?? known.stores, leader: known.leader ?? (moving.has(known.id) ? report.leader : null) };
    const voters = row.stores.filter((id) => !learners.includes(id));
    const up = voters.filter(isUp).length;
    const current = voters.filter((id) => isUp(id) && !pending.includes(id)).length;
    const wanted = stated ?? status.node.replicas_wanted ?? voters.length;
    const late = [...learners, ...pending];
    // While the members change, a majority is not simply more than half of them.
    const isSettled = !joint.length && voters.length <= wanted;
    // Nobody reports that a leader has lost its majority. Nodes that only this one cannot reach may still be part of it.
    const alive = voters.filter((id) => isUp(id) || (told && nodes.get(id)?.state === "out of reach")).length;
    const isLed = Boolean(isUp(row.leader)) && !(isSettled && 2 * alive <= voters.length);
    const states = [
      [!isLed && 2 * up <= voters.length, "bad", "no majority"],
      [!isLed, "bad", "no leader"],
      [2 * voters.filter((id) => nodes.get(id)?.full).length > voters.length, "bad", "disks full"],
      [current < wanted, "warn", `${current} of ${wanted} replicas`],
      [moving.has(row.id) || !isSettled, "good", "moving"],
      [late.length, "good", "catching up"],
      [true, "good", "well"],
    ];
    const [, level, state] = states.find(([holds]) => holds);
    const roleOn = (id) => (!isUp(id) ? "bad" : isLed && id === row.leader ? "leader" : late.includes(id) ? "warn" : "follower");
    return { ...row, leader: isLed ? row.leader : null, isLed, lacks: current < wanted, lags: current < up, up: current, wanted, level, state, roleOn, bytes, load, needs: zonesNeeded(report, nodes) };
  });
}

const zoneOf = (node) => node?.labels?.find((label) => label.startsWith("zone="))?.slice("zone=".length);

/** The zones without which a shard has no majority, by the rules of `Zones` in the controller's crate. */
function zonesNeeded({ stores = [], learners = [], joint = [], replicas }, nodes) {
  const zones = (ids) => ids.map((id) => zoneOf(nodes.get(id)));
  const [steady, changing] = [zones(stores.filter((id) => !learners.includes(id) && !joint.includes(id))), zones(joint)];
  const among = (all, zone) => all.filter((other) => other === zone).length;
  const lost = (zone) => among(steady, zone) + Math.min(among(changing, zone), replicas - steady.length);
  return [...steady, ...changing].filter((zone) => zone && 2 * lost(zone) >= replicas);
}

/** "8 shards and the controller": those of the shards, the controller and the coordinator that match. */
function matching({ shards, controller, coordinator }, matches, more = "") {
  const found = shards.filter(matches).length;
  const keyless = Object.entries({ controller, coordinator }).filter(([, shard]) => shard && matches(shard));
  const names = [...(found ? [some(found, `${more}shard`)] : []), ...keyless.map(([name]) => `the ${name}`)];
  return { total: found + keyless.length, names: new Intl.ListFormat("en-GB").format(names) };
}

const have = ({ total, names }) => `${names.replace(/^t/, "T")} ${total === 1 ? "has" : "have"}`;

/** A fact and an advice for each zone that shards cannot do without. Nobody expects to survive the only zone. */
function zoneRisks(cluster) {
  const { nodes, shards } = cluster;
  const zones = [...new Set(nodes.map(zoneOf))].sort();
  if (zones.length < 2) return [];
  return zones.flatMap((zone) => {
    const stopped = shards.filter((shard) => shard.needs.includes(zone));
    const who = matching(cluster, (shard) => shard.needs.includes(zone));
    const advice = stopped[0]?.wanted < 3 ? "To survive it takes 3 replicas." : "If nothing is moving, add nodes in other zones.";
    return who.total ? [[`The loss of zone ${zone} would stop ${who.names}`, advice]] : [];
  });
}

/** The figures of the first node in this state, as a sentence and a space. Nodes of older releases give none. */
function diskFigures(nodes, state) {
  const node = nodes.find((node) => node.state === state && node.disk_sync_us != null);
  if (!node) return "";
  if (node.disk_hung_s != null) return `The disk of node ${node.id} has completed nothing for ${span(node.disk_hung_s)}. `;
  if (node.disk_recovers_in_s != null) return `Node ${node.id} leads again if its disk stays healthy for ${span(node.disk_recovers_in_s)}. `;
  const peers = node.disk_peers_sync_us == null ? "" : `, and ${micros(node.disk_peers_sync_us)} on the others`;
  return `Syncs take ${micros(node.disk_sync_us)} on node ${node.id}${peers}. `;
}

const DISAGREE = "Nodes have different settings";

/** What is wrong, worst first: level, fact, what to do, and the explanation's anchor. */
function findings(cluster, status, controllerError) {
  const { here, nodes, shards, controller, coordinator } = cluster;
  const found = [];
  const add = (level, fact, advice, about) => found.push({ level, fact, advice, about });
  const ofNodes = (state, level, one, many, advice, about) => {
    const rows = nodes.filter((node) => node.state === state);
    if (rows.length) add(level, named("Node", rows, one, many), advice, about);
  };
  const unled = [...shards, coordinator].filter((shard) => shard && !shard.isLed);
  const unknown = 16384 - sum(shards, (shard) => (shard.keys ? 0 : shard.last - shard.first + 1));
  if (unled.length) {
    const advice = unled.some((shard) => shard.state === "no majority") ? "Bring the missing nodes back." : "An election takes about a second.";
    add("bad", `${have(matching({ shards, coordinator }, (shard) => !shard.isLed))} no leader`, advice, "majority");
  }
  if (unknown > 0) add("bad", `This node knows no shard for ${some(unknown, "slot")}`, "It learns of them from the controller.", "source");
  const { held_slots: held, longest_hold_us: heldUs } = here.counters;
  if (heldUs > 10e6) add("bad", `${some(held, "slot has", "slots have")} been held for ${span(heldUs / 1e6)}`, "Bring most nodes of the coordinator’s shard back.", "across");
  const backlogUs = here.counters.sweep_backlog_us;
  if (backlogUs > 30e6) add("warn", `Expired or deleted data has waited here for ${span(backlogUs / 1e6)}`, "After a large flush, wait. Otherwise look at disks and CPU.", "disk");
  const stuffed = shards.filter((shard) => shard.state === "disks full");
  if (stuffed.length) add("bad", `${some(stuffed.length, "shard takes", "shards take")} no writes but deletes`, "Most of their disks are full.", "disk");
  for (const fault of here.disagreements) add("bad", DISAGREE, sentence(fault));
  ofNodes("down", "warn", "is down", "are down", "Start the process again, or replace the machine.", "node");
  ofNodes("disk hangs", "warn", "has a disk that hangs", "have disks that hang", `${diskFigures(nodes, "disk hangs")}Repair it, or replace the machine.`, "disk");
  ofNodes("out of reach", "warn", "is out of reach", "are out of reach", "Look at the process, and at the network from here.", "node");
  const relayed = here.counters.peers_relayed;
  if (relayed) add("warn", `This node reaches ${some(relayed, "node")} only through another`, "Repair the network between their peer ports.", "node");
  const lacks = (shard) => shard.lacks && (shard.isLed || shard === controller);
  const lacking = matching(cluster, lacks, unled.length ? "more " : "");
  if (lacking.total) {
    const lags = [...shards, controller, coordinator].some((shard) => shard && lacks(shard) && shard.lags);
    const advice = lags ? "Some are behind or damaged, so restart no other node." : nodes.every((node) => node.isUp) ? "If nothing is moving, add nodes with --join." : "One more failure may stop them.";
    add("warn", `${have(lacking)} too few replicas`, advice, "replica");
  }
  for (const [fact, advice] of zoneRisks(cluster)) add("warn", fact, advice, "zone");
  ofNodes("disk full", "warn", "has a full disk", "have full disks", "Add space, or delete keys.", "disk");
  ofNodes("disk slow", "warn", "has a slow disk", "have slow disks", `${diskFigures(nodes, "disk slow")}Look at what else uses it.`, "disk");
  if (controllerError?.status === 403) add("warn", "This user may not ask the controller", controllerError.message, "source");
  else if (controllerError) add("warn", "The controller does not answer", "Nothing is moved or replaced until most of its nodes are back.", "source");
  if (here.shards_behind) add("warn", `A follower is behind in ${some(here.shards_behind, "shard")} that this node leads`, "If that lasts, look at its disk and network.", "replica");
  if (!status.ready && !(unled.length && status.not_ready_because.startsWith("no leader"))) add("warn", "This node is not ready", sentence(status.not_ready_because), "ready");
  if (here.upgrade_held) add("warn", `The upgrade is held at cluster version ${here.cluster_version}`, "Nodes can go back to the previous release until you run quorate ctl finish-upgrade.", "upgrade");
  for (const warning of here.warnings) add("warn", "This node warns", sentence(warning));
  return found;
}

const sentence = (text) => text.replace(/^[a-z]/, (first) => first.toUpperCase()).replace(/\.?\s*$/, ".");

function verdict(cluster, status, controllerError) {
  const found = findings(cluster, status, controllerError);
  const { nodes, shards } = cluster;
  const [up, led] = [nodes.filter((node) => node.isUp).length, shards.filter((shard) => shard.isLed).length];
  if (!found.length) {
    const who = nodes.length === 1 ? "The only node is" : `All ${nodes.length} nodes are`;
    const copies = some(shards[0].wanted, "replica");
    return { level: "good", headline: "All is well", summary: `${who} up, and every shard has a leader and ${copies}.`, found };
  }
  const summary = `${up} of ${some(nodes.length, "node")} ${up === 1 ? "is" : "are"} up, and ${count(led)} of ${some(shards.length, "shard")} ${led === 1 ? "has" : "have"} a leader.`;
  if (found[0].level === "warn") return { level: "warn", headline: "Serving, but it needs attention", summary, found };
  if (found[0].fact === DISAGREE) return { level: "bad", headline: "Serving, but the nodes disagree", summary, found };
  // A node that is cut off cannot know whether the others serve.
  const where = cluster.told ? "" : " here";
  const headline = found[0].about === "disk" ? "Writes are refused" : (led ? "Some keys are not served" : "No key is served") + where;
  return { level: "bad", headline, summary, found };
}
