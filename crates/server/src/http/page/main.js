// Polls the node while the page is visible.

const EVERY_MS = 2000;
/** The controller's list of shards costs more the longer it is, so it is asked for less often. */
const EVERY_MS_PER_SHARD = 10;
/** The node gives up on other nodes and the controller after about six seconds, by default. */
const PATIENCE_MS = 10_000;
/** Every node answers a survey. */
const SURVEY_EVERY_MS = 5000;
const SHARDS_SHOWN = 10;

let overview, overviewError, heardAt, busy;
let health, healthError, told = null, registry = [], cluster;
const surveys = { hotkeys: null, slowlog: null };
let calls = new Map(), keySpacesShown = KEY_SPACES_SHOWN;
let isPaused = false, shown = SHARDS_SHOWN;

// Relative, for proxies that serve the page below a path; without a password that the address may hold, which fetch refuses.
const request = (path) => fetch(new URL(path, location.origin + location.pathname), { cache: "no-store", signal: AbortSignal.timeout(PATIENCE_MS) });

async function get(path) {
  const response = await request(path);
  if (response.ok) return response.json();
  // An error without a reason comes from a proxy, not from the node.
  const { error } = await response.json().catch(() => ({}));
  throw Object.assign(new Error(error), { status: error && response.status });
}

async function askNode() {
  try {
    const [before, fresh, now] = [overview?.status, await get("overview"), new Date()];
    const spent = fresh.status.process.cpu_s - before?.process.cpu_s;
    busy = spent >= 0 ? (1000 * spent) / (now - heardAt) : null;
    [overview, overviewError, heardAt] = [fresh, null, now];
  } catch (error) {
    overviewError = error;
  }
}

async function askCluster() {
  try {
    [health, healthError] = [await get("v1/health?rows"), null];
    calls = sampleCalls(calls, health, performance.now());
  } catch (error) {
    healthError = error;
  }
  told = !healthError && health["controller-answers"] ? await askController().catch(() => null) : null;
  if (told) registry = health["store-rows"];
}

// A cluster that is being upgraded has no list of operations yet.
const askController = async () => ({ config: await get("v1/config"), moves: await get("v1/moves"), operations: await get("v1/operations").catch(() => []) });

async function askSurveys() {
  for (const [name, last] of Object.entries(surveys)) {
    // Each refusal is an entry of ACL LOG, so one is enough.
    if (last?.error?.status !== 403) surveys[name] = await get(`v1/${name}`).catch((error) => ({ error }));
  }
}

function draw() {
  const time = heardAt?.toLocaleTimeString("en-GB");
  fill($("updated"), time && `${isPaused ? "Paused at" : overviewError ? "Last heard at" : "Live,"} ${time}`);
  const error = overviewError ?? (overview?.status.node && healthError);
  $("figures").classList.toggle("stale", Boolean(error));
  if (error) {
    const { status, message } = error;
    const headline = [401, 403].includes(status) ? "This login is refused" : status ? "This node serves nobody" : "This node does not answer";
    const summary = status ? sentence(message) : "The cluster may be well: try another node’s page.";
    const found = [{ level: "warn", fact: `The figures below are from ${time}`, advice: "The page keeps asking.", about: "ready" }];
    return drawVerdict({ level: "bad", headline, summary, found: cluster && found });
  }
  if (!overview) return;
  if (!overview.status.node) return drawVerdict({ level: "warn", headline: "This node is starting" });
  if (!health) return;
  cluster = arrange(overview.status.node, health, told, registry, calls);
  drawVerdict(verdictOf(health, cluster));
  $("figures").hidden = false;
  drawTotals(cluster);
  drawUses(cluster);
  drawKeySpaces(cluster, keySpacesShown);
  drawNodes(cluster);
  drawCopies(health);
  drawMoves(cluster);
  drawOperations(cluster);
  drawMap(cluster);
  drawShards(cluster, shown);
  drawIndexes(health);
  drawSurveys(surveys);
  drawHere(overview, busy, cluster);
}

async function repeat(ask, pause) {
  const sleep = (ms) => new Promise((done) => setTimeout(done, ms));
  for (;;) {
    while (isPaused || document.hidden) await sleep(250);
    await ask();
    if (!isPaused && !document.hidden) draw();
    await sleep(pause());
  }
}

$("pause").onclick = () => {
  isPaused = !isPaused;
  fill($("pause"), isPaused ? "Resume" : "Pause");
  draw();
};
$("which").onchange = $("wanted").oninput = () => drawShards(cluster, (shown = SHARDS_SHOWN));
$("more").onclick = () => drawShards(cluster, (shown *= 5));
$("etcd-order").onchange = $("etcd-name").oninput = () => drawKeySpaces(cluster, (keySpacesShown = KEY_SPACES_SHOWN));
$("more-etcd").onclick = () => drawKeySpaces(cluster, (keySpacesShown *= 5));
$("map").onclick = ({ target, clientX }) => {
  const box = target.closest("svg")?.getBoundingClientRect();
  const id = box && cluster.shards[Math.floor(((clientX - box.left) / box.width) * cluster.shards.length)]?.id;
  $("wanted").value = $("wanted").value === String(id) ? "" : (id ?? "");
  drawShards(cluster, shown);
};
// A background tab does not poll, so it must not keep showing that all is well.
document.onvisibilitychange = () => {
  document.title = "Quorate";
  $("icon").href = "data:,";
};

repeat(askNode, () => EVERY_MS);
repeat(askCluster, () => Math.max(EVERY_MS, EVERY_MS_PER_SHARD * (health?.shards ?? 0)));
repeat(askSurveys, () => SURVEY_EVERY_MS);
