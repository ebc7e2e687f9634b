// Draws the verdict, the cluster and this node.

const ROLES = { leader: "leads", follower: "follows", warn: "catches up", bad: "down" };
const MOVES_SHOWN = 8;
const SURVEYED_SHOWN = 8;
const KEY_SPACES_SHOWN = 10;

function drawVerdict({ level, headline, summary, found = [] }) {
  $("verdict").dataset.level = level;
  fill($("headline"), headline);
  fill($("summary"), summary);
  fill($("findings"), found.map(({ level, fact, advice, about }) =>
    el(`li.${level}`, null, el("b", null, withCode(`${fact}. `)), el("span", null, withCode(`${advice} `)),
      about && el("a", { href: `#about-${about}`, "aria-label": `Explain: ${fact}` }, "Explain"))));
  document.title = `${headline} · Quorate`;
  const colour = { good: "1a7a48", warn: "e09b1a", bad: "d0342a" }[level];
  const icon = `data:image/svg+xml,<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 2 2"><circle cx="1" cy="1" r=".8" fill="%23${colour}"/></svg>`;
  if ($("icon").getAttribute("href") !== icon) $("icon").href = icon;
}

/** `columns` are [heading, classes, cell of a row]; `parts` are [heading or null, rows]. The first cell heads its row. */
function drawTable(table, columns, parts) {
  const line = (row) => el("tr", null, columns.map(([, classes, cell], at) => el(`${at ? "td" : "th"}.${classes}`, at ? null : { scope: "row" }, cell(row))));
  fill(table,
    el("thead", null, el("tr", null, columns.map(([heading, classes]) => el(`th.${classes}`, { scope: "col" }, heading)))),
    parts.map(([heading, rows]) =>
      el("tbody", null, heading && el("tr", null, el("th", { scope: "rowgroup", colspan: columns.length }, heading)), rows.map(line))));
}

const stateOf = (row) => el(`span.state.${row.level}`, null, row.state);
const pair = (name, ...value) => el("div", null, el("dt", null, name), el("dd", null, value));

function drawTotals({ nodes, shards, told }) {
  const part = (rows, holds, level) => {
    const n = rows.filter(holds).length;
    return [el(`span.${n < rows.length ? level : ""}`, null, count(n)), el("small", null, ` of ${count(rows.length)}`)];
  };
  const lacking = shards.filter((shard) => shard.lacks).length;
  fill($("source"), told ? "as the controller and this node know it" : "only as this node knows it");
  fill($("totals"),
    pair(term("node", "Nodes up"), part(nodes, (node) => node.isUp, "bad")),
    pair(term("shard", "Shards led"), part(shards, (shard) => shard.isLed, "bad")),
    pair(term("replica", "Too few replicas"), el(`span.${lacking ? "warn" : ""}`, null, count(lacking)), lacking > 0 && el("small", null, lacking === 1 ? " shard" : " shards")),
    pair(term("group", "Moving"), count(told?.moves.length)),
    pair(term("data", "Data"), told && shards.some((shard) => shard.bytes == null) && el("small", { title: "Not all shards are counted yet" }, "≥ "),
      bytes(told && sum(shards, (shard) => shard.bytes))),
    pair(term("data", "Load"), count(told && sum(shards, (shard) => shard.load)), told && el("small", null, " /s")));
}

function drawUses({ uses, told }) {
  const use = ([name, figures]) => el("span", null, el("b", null, `${name}’s keys`), told && ` ${bytes(figures.bytes)}, ${count(figures.load)} /s`);
  // A single use would repeat the totals.
  fill($("uses"), uses.size > 1 && [...uses].map(use));
}

/** The nodes by group; those in none come first. */
function grouped({ nodes }) {
  const ids = [...new Set(nodes.map((node) => node.group))].sort((a, b) => a - b);
  if (ids.includes(undefined)) ids.unshift(ids.pop());
  return ids.map((id) => [id, nodes.filter((node) => node.group === id)]);
}

function drawNodes(cluster) {
  const { here, told, nodes, controller, uses, isOnlyEtcd } = cluster;
  const hasEtcd = uses.has("etcd") && nodes.some((node) => node.etcd);
  const name = (node) => {
    if (node.id === here.store) return [String(node.id), el("small", null, " this one")];
    // A node may register any text as its address.
    if (!/^[\w.:[\]-]+$/.test(node.http ?? "")) return String(node.id);
    return el("a", { href: `${location.protocol}//${node.http}/`, "aria-label": `The page of node ${node.id}` }, String(node.id));
  };
  const control = (node) => controller.stores.includes(node.id) && (node.isUp ? ROLES[controller.roleOn(node.id)] : NONE);
  const labels = (node) => el("span", { title: node.labels?.join(" ") ?? "" }, node.labels?.join(" "));
  const columns = [
    [term("node", "Node"), "", name],
    ["State", "", (node) => [stateOf(node), node.state === "down" && node["silent-ms"] != null && el("small", null, ` ${span(node["silent-ms"] / 1000)}`)]],
    hasEtcd && ["Address for etcd", "wide", (node) => node.etcd ?? NONE],
    !(hasEtcd && isOnlyEtcd) && [hasEtcd ? "For Redis" : "Address", "wide", (node) => node.client ?? NONE],
    ["Release", "wide", (node) => node.version ?? NONE],
    nodes.some((node) => node.labels?.length) && ["Labels", "wide.labels", labels],
    controller && [term("source", "Controller"), "wide.quiet", control],
    [term("replica", "Shards"), "number", (node) => count(node.holds.length)],
    [term("shard", "Leads"), "number", (node) => count(node.isUp ? node.leads.length : null)],
    [term("data", "Load /s"), "number.wide", (node) => count(told && node.isUp ? sum(node.leads, (shard) => shard.load) : null)],
    [term("data", "Data"), "number.wide", (node) => bytes(node.bytes)],
    [term("disk", "Disk free"), "number", (node) => bytes(node.isUp ? node["free-bytes"] : null)],
  ].filter(Boolean);
  const heading = (id) => {
    const group = told?.config.groups.find((group) => group.group === id);
    return told && (group ? [term("group", `Group ${id}`), ` · ${some(group.shards, "shard")}`] : term("group", "In no group"));
  };
  drawTable($("nodes"), columns, grouped(cluster).map(([id, members]) => [heading(id), members]));
}

function drawCopies({ archives, exports, holds, "backup-age-seconds": backupAge }) {
  const moment = (ms) => new Date(ms).toLocaleString("sv", { timeZone: "UTC" });
  const range = (times) => el("div", null, `${moment(times["from-ms"])} to ${moment(times["to-ms"])}`);
  fill($("backup"), backupAge == null ? "no backup was made" : `the last backup is ${span(backupAge)} old`);
  drawTable($("archives"), [
    [term("archive", "Archive"), "sent", (archive) => archive.destination || NONE],
    ["Restorable times, in UTC", "phrase", (archive) => (!archive.restorable ? "none" : archive.times.length ? archive.times.map(range) : NONE)],
    ["Holes", "number.wide", (archive) => count(archive.holes)],
    ["Behind", "number", (archive) => span(archive["age-seconds"])],
  ], [[archives.length ? null : "The cluster has no archive.", archives]]);
  $("exporting").hidden = !exports.length;
  drawTable($("exports"), [
    ["Standby", "sent", (standby) => standby.destination],
    ["Copy", "phrase", (standby) => (standby.usable ? "complete" : "unusable")],
    ["Behind", "number", (standby) => span(standby["lag-seconds"])],
  ], [[null, exports]]);
  $("holding").hidden = !holds.length;
  drawTable($("holds"), [
    [term("hold", "Service"), "sent", (hold) => hold.service],
    ["Keeps the last", "number", (hold) => span(hold["age-seconds"])],
    ["Expires in", "number", (hold) => (hold["expires-in-seconds"] > 1e9 ? "never" : span(hold["expires-in-seconds"]))],
  ], [[null, holds]]);
}

const shardLink = (id) => el("a", { href: `v1/shards?shard=${id}`, "aria-label": `Shard ${id} as JSON` }, String(id));

function drawMoves({ told }) {
  const moves = (told?.moves ?? []).toSorted((a, b) => b.to.length - a.to.length);
  $("moving").hidden = !moves.length;
  const progress = (move) => !move.to.length ? "waits" :
    [el("progress", { value: move.ready.length, max: move.to.length, "aria-hidden": true }), `${move.ready.length} of ${move.to.length} copied`];
  const rest = moves.length - MOVES_SHOWN;
  drawTable($("moves"), [
    ["Shard", "", (move) => shardLink(move.shard)],
    [term("group", "Group"), "wide", (move) => count(move.group)],
    ["From nodes", "", (move) => move.from.join(", ") || NONE],
    ["To nodes", "", (move) => move.to.join(", ") || NONE],
    ["Progress", "", progress],
    ["Why", "wide", (move) => move.why],
    ["To copy", "number.wide", (move) => bytes(move.to.length ? move["bytes-total"] : null)],
  ], [[null, moves.slice(0, MOVES_SHOWN)], [rest > 0 && `and ${count(rest)} more`, []]]);
}

function drawOperations({ told }) {
  const operations = told?.operations ?? [];
  $("scheduling").hidden = !operations.length;
  const state = ({ state, "age-ms": age }) => [
    el(`span.${["blocked", "failed"].includes(state) ? "warn" : ""}`, null, state),
    age != null && el("small", null, state === "running" ? ` for ${span(age / 1000)}` : ` ${span(age / 1000)} ago`),
  ];
  const rest = operations.length - MOVES_SHOWN;
  drawTable($("operations"), [
    ["Shard", "", (row) => String(row.shard)],
    ["Operation", "phrase", (row) => [row.what, row["new-shard"] != null && el("small", null, ` new shard ${row["new-shard"]}`)]],
    ["Why", "phrase", (row) => (row.obstacle ? `${row.why}, but ${row.obstacle}` : row.why)],
    ["State", "", state],
  ], [[null, operations.slice(0, MOVES_SHOWN)], [rest > 0 && `and ${count(rest)} more`, []]]);
}

function drawMap(cluster) {
  const { shards } = cluster;
  // Gaps between the columns only if there is space for them.
  const width = shards.length > 128 ? 1 : 1 - shards.length / 450;
  const strip = (node) => {
    const paths = { follower: "", leader: "", warn: "", bad: "" };
    shards.forEach((shard, at) => {
      if (shard.stores.includes(node.id)) paths[shard.roleOn(node.id)] += `M${at} 0h${width}v1H${at}z`;
    });
    const drawn = Object.entries(paths).map(([role, d]) => el(`path.${role}`, { d }));
    return el("svg", { viewBox: `0 0 ${shards.length - 1 + width} 1`, preserveAspectRatio: "none", "aria-hidden": true }, drawn);
  };
  const holders = grouped(cluster).flatMap(([, members]) => members).filter((node) => node.holds.length);
  const ends = cluster.isOnlyEtcd ? ["Redis’s slots, unused", "etcd’s key spaces"] : ["slot 0", shards.some((shard) => shard.space) ? "16383, then the other shards" : "16383"];
  fill($("map"), holders.map((node) => [el("span", null, `Node ${node.id}`), strip(node)]),
    el("div.axis", null, ends.map((end) => el("span", null, end))));
}

function drawShards({ nodes, shards: withKeys, coordinators, uses }, shown) {
  // Every cluster has shards for Redis's slots. If it is used for something else, they come last.
  const isIdle = (shard) => !shard.space && uses.size > 0 && !uses.has("Redis");
  const shards = [...withKeys.toSorted((a, b) => isIdle(a) - isIdle(b)), ...coordinators];
  const choices = [["all", "all shards"], ["unwell", "those that are not well"], ...nodes.flatMap(({ id }) => [[`on ${id}`, `those on node ${id}`], [`led ${id}`, `those that node ${id} leads`]])];
  const chosen = $("which").value;
  fill($("which"), choices.map(([value, text]) => el("option", { value }, text)));
  $("which").value = choices.some(([value]) => value === chosen) ? chosen : "all";
  const [how, node] = $("which").value.split(" ");
  const fits = { all: () => true, unwell: (shard) => shard.level !== "good", on: (shard) => shard.stores.includes(+node), led: (shard) => shard.leader === +node }[how];
  const wanted = $("wanted").value.trim();
  const rank = (shard) => ["bad", "warn", "good"].indexOf(shard.level);
  const rows = shards.filter(wanted ? (shard) => String(shard.id) === wanted : fits).sort((a, b) => rank(a) - rank(b));
  const holders = (shard) => shard.stores.map((id) =>
    el(`span.holder.${shard.roleOn(id)}`, { title: ROLES[shard.roleOn(id)] }, String(id), el("span.unseen", null, ` ${ROLES[shard.roleOn(id)]},`)));
  drawTable($("shards"), [
    [term("shard", "Shard"), "", (shard) => shardLink(shard.id)],
    ["State", "", stateOf],
    [term("shard", shards.some((shard) => shard.space) ? "Slots or keys" : "Slots"), "wide", (shard) => shard.range.replace(/^(.{48}).+/, "$1…")],
    [term("replica", "On nodes"), "", holders],
    [term("data", "Load /s"), "number.wide", (shard) => count(shard.isLed ? shard.load : null)],
    [term("data", "Data"), "number", (shard) => bytes(shard.bytes)],
  ], [[rows.length ? null : "No shard fits.", rows.slice(0, shown)]]);
  fill($("listed"), rows.length > shown ? `${shown} of ${count(rows.length)}, the worst first` : some(rows.length, "shard"));
  $("more").hidden = rows.length <= shown;
}

function drawIndexes({ indexes = {} }) {
  const rows = Object.entries(indexes).map(([name, figures]) => ({ name, ...figures }));
  $("searching").hidden = !rows.length;
  const filled = ({ slots, "filled-slots": done }) => done === slots ? "complete" :
    [el("progress", { value: done, max: slots, "aria-hidden": true }), `${Math.floor((100 * done) / slots)} %`];
  const isPartial = rows.some((row) => row.slots < 16384);
  drawTable($("indexes"), [
    [term("index", "Index"), "sent", (row) => row.name],
    ["Filled", "", filled],
    ["Documents", "number", (row) => count(row.documents)],
    [term("index", "Failures"), "number", (row) => el(`span.${row.failures ? "warn" : ""}`, null, count(row.failures))],
    ["Size", "number.wide", (row) => bytes(row.bytes)],
  ], [[null, rows], [isPartial && "Some shards have not reported.", []]]);
}

/** Loads within a factor of two count as equal, so that rows do not change places at each poll. */
const magnitude = (row) => Math.round(Math.log2(1 + (row.load ?? 0)));
const ORDERS = {
  load: (a, b) => magnitude(b) - magnitude(a) || b.bytes - a.bytes,
  size: (a, b) => b.bytes - a.bytes,
  share: (a, b) => b.share - a.share,
  name: () => 0,
};

function useOfQuota({ share, bytes: size, "quota-bytes": quota }) {
  if (share == null) return el("span.quiet", null, quota || size == null ? bytes(quota) : "none");
  const level = share >= 1 ? "bad" : share >= 0.8 ? "warn" : "";
  return [
    el(`progress.wide.${level}`, { value: Math.min(1, share).toFixed(2), "aria-hidden": true }),
    el(`span.percent.${level}`, null, `${Math.floor(100 * share)} %`), el("small.wide", null, ` of ${bytes(quota)}`),
  ];
}

/** Those in trouble come first, in every order but that by name, in which the node has sent them. */
function drawKeySpaces({ keySpaces }, shown) {
  for (const part of document.querySelectorAll(".etcd")) part.hidden = !keySpaces.length;
  const hasFilter = keySpaces.length > KEY_SPACES_SHOWN;
  const [wanted, order] = hasFilter ? [$("etcd-name").value.trim().toLowerCase(), $("etcd-order").value] : ["", "load"];
  const trouble = (row) => (order === "name" ? 0 : row.share >= 1 ? 3 : row.level === "bad" ? 4 : row.failures ? 2 : row.level === "warn" ? 1 : 0);
  const rows = keySpaces.filter((row) => row.name.toLowerCase().includes(wanted)).sort((a, b) => trouble(b) - trouble(a) || ORDERS[order](a, b));
  const states = [...Map.groupBy(keySpaces, (row) => row.state)].sort(([, a], [, b]) => b.length - a.length).map(([state, alike]) => `${count(alike.length)} ${state}`);
  fill($("etcd-summary"), hasFilter && states.join(", "));
  $("etcd-filter").hidden = !hasFilter;
  fill($("etcd-listed"), rows.length > shown ? `${shown} of ${count(rows.length)}${order === "name" ? "" : ", those in trouble first"}` : some(rows.length, "key space"));
  $("more-etcd").hidden = rows.length <= shown;
  const compacted = (row) => (row.revision == null ? "" : row.compacted == null ? "never compacted" : `compacted at ${count(row.compacted)}`);
  drawTable($("etcd"), [
    [term("key-space", "Name"), "tenant", (row) => el("span", { title: `${row.name}: shard ${row.shard ?? NONE}, led by node ${row.leader ?? NONE}` }, row.name)],
    ["State", "", stateOf],
    [term("quota", "Size"), "number", (row) => bytes(row.bytes)],
    [term("quota", "Quota"), "", useOfQuota],
    ["Revision", "number.minor", (row) => count(row.revision)],
    [term("history", "History"), "number.wide", (row) => el("span", { title: compacted(row) }, count(row.history))],
    [term("history", "Retention"), "wide", (row) => row.retention?.replace(/revisions$/, " rev.") ?? NONE],
    ["Leases", "number.minor", (row) => count(row.leases)],
    ["Users", "number.minor", (row) => count(row.users)],
    ["Watches", "number.minor", (row) => el("span", { title: some(row.connections, "connection") }, count(row.watches))],
    [term("calls", "Calls /s"), "number.wide", (row) => rate(row.load)],
    [term("calls", "Failed /s"), "number.wide", (row) => el(`span.${row.failures ? "bad" : ""}`, { title: `${count(row.errors)} since the nodes started` }, rate(row.failures))],
  ], [[rows.length ? null : "No key space has such a name.", rows.slice(0, shown)]]);
}

function drawSurveys({ hotkeys, slowlog }) {
  const draw = (id, survey, rows = [], ifEmpty, columns) => {
    const failure = survey?.error && (survey.error.status === 403 ? "This user may not see them." : "They cannot be listed now.");
    const missing = survey?.missing?.length > 0 && named("Node", survey.missing.map((id) => ({ id })), "has not reported.", "have not reported.");
    drawTable($(id), columns, [[failure ?? (survey && !rows.length && ifEmpty), rows.slice(0, SURVEYED_SHOWN)], [missing, []]]);
  };
  const hasAny = (field) => hotkeys?.keys?.some((row) => row[field] != null);
  draw("hotkeys", hotkeys, hotkeys?.keys, "No key stands out.", [
    ["Key", "sent", (row) => row.key],
    hasAny("key-space") && [term("key-space", "Key space"), "tenant", (row) => row["key-space"] ?? NONE],
    hasAny("database") && ["Database", "number.wide", (row) => count(row.database)],
    [term("shard", "Shard"), "number", (row) => (row.shard == null ? NONE : shardLink(row.shard))],
    [term("hot", "Commands /min"), "number", (row) => count(row.commands)],
  ].filter(Boolean));
  draw("slowlog", slowlog, slowlog?.commands, "None is logged.", [
    ["Command", "sent", (row) => row.command],
    ["Client", "wide.labels", (row) => el("span", { title: row.client }, row.name || row.client || NONE)],
    [term("node", "Node"), "number.wide", (row) => String(row.store)],
    ["Ago", "number", (row) => span(Math.max(0, Date.now() - row["time-ms"]) / 1000)],
    [term("slow", "Took"), "number", (row) => micros(row["duration-us"])],
  ]);
}

/** Two lines over the last minutes. Each of `history` is its age, and a pair of values for each chart. */
function chart({ history, minutes }, column, title, names, format) {
  const highest = Math.max(0, ...history.flatMap((period) => period[column]));
  const power = 10 ** Math.floor(Math.log10(highest || 1));
  const top = [1, 2, 5, 10].find((step) => step * power >= highest) * power;
  const line = (which) => history.map((period, at) => {
    const value = period[column][which];
    if (value == null) return "";
    const point = `${(300 * Math.max(0, 1 - period[0] / (minutes * 60_000))).toFixed(1)} ${(100 - 100 * value / top).toFixed(1)}`;
    return history[at - 1]?.[column][which] == null ? `M${point}h0` : `L${point}`;
  }).join("");
  const now = names.map((name, which) => el("span", null, el("small", null, name), " ", el("b", null, format(history.at(-1)?.[column][which]))));
  return el("figure", null, el("figcaption", null, title, now),
    el("div.plot", { role: "img", "aria-label": highest ? `At most ${format(highest)} lately` : "None lately" },
      el("span", null, highest ? format(top) : "none"),
      el("svg", { viewBox: "0 0 300 100", preserveAspectRatio: "none", "aria-hidden": true }, highest > 0 && el("line", { x2: 300 }), [0, 1].map((which) => el("path", { d: line(which) })))));
}

/** `busy`: the share of a core that the process took lately. */
function drawHere({ status, history }, busy, { isOnlyEtcd }) {
  const { node, process } = status;
  fill($("origin"), `Node ${node.store} of cluster ${node.cluster.slice(0, 8)} · release ${status.version} · cluster version ${node.cluster_version} · up for ${span(status.uptime_s)}`);
  fill($("here-title"), `Node ${node.store} only`);
  // A node that has just started would fill only a corner of five minutes.
  const lately = { history, minutes: Math.min(5, Math.ceil((history[0]?.[0] || 1) / 60_000)) };
  fill($("period"), lately.minutes === 1 ? "last minute" : `last ${lately.minutes} minutes`);
  fill($("charts"),
    chart(lately, 1, term("here", "Commands a second"), ["reads", "writes"], rate),
    chart(lately, 2, term("here", "Latency of reads"), ["median", "p99"], micros),
    chart(lately, 3, term("here", "Latency of writes"), ["median", "p99"], micros),
    chart(lately, 4, term("sync", "Log sync"), ["median", "p99"], micros));
  const { commands, commands_across_shards: across } = node.counters;
  fill($("usage"),
    pair(term("ready", "Ready"), el(`span.${status.ready ? "" : "bad"}`, null, status.ready ? "yes" : "no"), !status.ready && el("small", null, ` ${status.not_ready_because}`)),
    pair("Clients", count(node.counters.connections_open + (node.grpc_connections ?? 0))),
    !isOnlyEtcd && pair(term("across", "Across shards"), commands ? [`${+Math.min(100, 100 * across / commands).toFixed(1)} %`, el("small", null, " of commands")] : NONE),
    !isOnlyEtcd && pair(term("across", "Slots held"), count(node.counters.held_slots)),
    pair("Processor", busy == null ? NONE : [`${Math.round(100 * busy)} %`, el("small", null, " of a core")]),
    pair("Memory", bytes(process.resident_bytes)),
    pair("Open files", count(process.open_files), process.open_files_max && el("small", null, ` of ${count(process.open_files_max)}`)),
    pair(term("sync", "Raft log"), bytes(node.counters.log_disk_bytes)),
    pair(term("disk", "Disk free"), bytes(node.disk_available_bytes)));
}
