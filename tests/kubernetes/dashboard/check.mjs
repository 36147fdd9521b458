// The chart's dashboard against a real Prometheus: every query of every panel, about real programs under a load.
// Then the programs fail, and the tiles must show it.
//   node check.mjs TOOLS CORE SIDECAR SECONDS
import { execFile, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

import { freePort, Pod } from '../../e2e/page/pod.mjs';
import { askAll } from './answers.mjs';
import { dashboard } from './dashboard.mjs';
import { Load } from './load.mjs';
import { breakMembers } from './outages.mjs';
import { Prometheus, SCRAPE } from './prometheus.mjs';
import { panels } from './questions.mjs';

// Before the first point that is asked for: the window of a rate, and a scrape.
const WARM_UP = 5 * SCRAPE;

const SETTINGS = {
  // With histograms of requests: one panel shows them.
  METASTORE_METRICS: 'extensive',
  // A volume and a quota to which the load makes a difference; how full this machine's disk is must not matter.
  METASTORE_DISK_CAPACITY_BYTES: '32GiB',
  METASTORE_QUOTA_BACKEND_BYTES: '64MiB',
  METASTORE_DISK_WARN_FREE: '8MiB',
  // The load goes beyond the first limit, which delays it by milliseconds, and beyond the trial.
  METASTORE_RATE_LIMITS: 'Put=40/40,client:read=2000',
  METASTORE_RATE_LIMITS_TRIAL: 'write=20/20',
  // The load stays below the quotas, and exceeds the trial.
  METASTORE_PREFIX_QUOTAS: 'order/=4MiB/1000keys,stock/=100keys,closed/=0B',
  METASTORE_PREFIX_QUOTAS_TRIAL: 'order/=256KiB',
  // So that history is compacted several times.
  METASTORE_KEEP_REVISIONS: '1500',
  METASTORE_KEEP_DURATION: '0s',
  METASTORE_CHECK_INTERVAL: '20s',
  // So that a scan finds the prefixes of the load, however short the run is.
  METASTORE_USAGE_INTERVAL: '5s',
  METASTORE_USAGE_PUBLIC_DEPTH: '2',
};

const [tools, core, sidecar, seconds] = process.argv.slice(2);

// However and whenever this ends, what was started is stopped, also what is only starting, and the directory goes.
const place = mkdtempSync(join(tmpdir(), 'ms-dashboard-'));
const backups = `file://${join(place, 'backups')}`;
const started = [];
let finishing;
const finish = () => (finishing ??= stopAll());
async function stopAll() {
  for (const starting of started.reverse()) await (await starting.catch(() => undefined))?.stop();
  rmSync(place, { recursive: true, force: true, maxRetries: 5 });
}
function start(starting) {
  started.push(starting);
  return starting;
}
// timeout(1) sends its signal twice: to the process and to its group.
for (const [signal, code] of [['SIGINT', 130], ['SIGTERM', 143]]) {
  process.on(signal, () => finish().finally(() => process.exit(code)));
}

// The pods by their names. The store begins with one member and grows: `Pod.start` waits until a member is ready, and the
// first members of a new cluster are ready only together.
async function startMembers({ Etcd3 }, count) {
  const pods = new Map();
  const list = [];
  let client;
  while (pods.size < count) {
    const [name, url] = [`store-metastore-${pods.size}`, `http://127.0.0.1:${await freePort()}`];
    await client?.cluster.memberAdd({ peerURLs: [url] });
    list.push(`${name}=${url}`);
    const variables = { ...SETTINGS, METASTORE_NAME: name, METASTORE_INITIAL_CLUSTER: list.join(), METASTORE_BACKUP_URL: backups };
    pods.set(name, await start(Pod.start(core, sidecar, variables)));
    client ??= new Etcd3({ hosts: pods.get(name).client });
  }
  client.close();
  return pods;
}

// Verifies the first backup, and waits until the sidecar has read the proof: one panel shows its age.
async function verifyBackup({ url }) {
  let isVerified = false;
  for (const until = Date.now() + 150_000; Date.now() < until; await sleep(1000)) {
    isVerified ||= spawnSync(core, ['verify', backups, '--scratch', place], { timeout: 30_000 }).status === 0;
    const metrics = await (await fetch(new URL('/metrics', url))).text();
    if (/^metastore_backup_last_verified_timestamp_seconds [1-9]/m.test(metrics)) return;
  }
  throw new Error(isVerified ? 'the sidecar does not show the proof' : 'no backup could be verified');
}

// Runs beside the load, which mostly waits, so that it adds no time. Returns the faults found.
function testRecorded() {
  const arguments_ = ['--test', '--test-reporter=spec', fileURLToPath(new URL('recorded.test.mjs', import.meta.url))];
  const env = { ...process.env, PROMETHEUS: join(tools, 'prometheus'), TMPDIR: place };
  return new Promise((resolve) => {
    execFile(process.execPath, arguments_, { env }, (error, output) => resolve(error ? [`recorded.test.mjs\n${output}`] : []));
  });
}

try {
  const etcd3 = createRequire(join(tools, 'package.json'))('etcd3');
  const pods = await startMembers(etcd3, 3);
  await verifyBackup(pods.get('store-metastore-0'));
  const targets = new Map([...pods].map(([name, { url }]) => [name, new URL(url).host]));
  const prometheus = await start(Prometheus.start(join(tools, 'prometheus'), place, targets));
  const from = Date.now() / 1000 + WARM_UP;
  const recorded = testRecorded();
  start(recorded.then(() => undefined));
  await new Load(etcd3, pods.get('store-metastore-0').client, WARM_UP + Number(seconds)).run();
  const found = await askAll(dashboard, prometheus, { from, to: Date.now() / 1000 });
  found.push(...await recorded, ...await breakMembers(dashboard, prometheus, pods));
  for (const fault of found) console.error(`FAIL ${fault}`);
  console.log(`dashboard: ${panels(dashboard).length} panels, ${found.length} faults`);
  if (found.length > 0) process.exitCode = 1;
} finally {
  await finish();
}
// A load that failed leaves loops that run on.
process.exit();
