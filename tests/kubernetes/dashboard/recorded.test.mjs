// The tiles in situations that take hours or require Kubernetes, from series that are written into a real Prometheus.
//   PROMETHEUS=PROGRAM node --test tests/kubernetes/dashboard/recorded.test.mjs
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test, { after, before } from 'node:test';

import { look } from './answers.mjs';
import { dashboard } from './dashboard.mjs';
import { Prometheus } from './prometheus.mjs';
import { STALE } from './remote-write.mjs';
import { CORE_DOWN, differences, SERVING, UNREACHABLE } from './tiles.mjs';

// Ages are in minutes, and there is one scrape a minute.
const NOW = Math.floor(Date.now() / 1000);
const DAY = 24 * 60;
const seconds = (age) => NOW - age * 60;
const HOUR = { from: seconds(60), to: NOW };

// Scrapes are [name, value, labels]. A value may be a function of the age.
const FAILED = [['up', 0]];
const core = (id, peers = [], { hasLeader = 1, revision = 7 } = {}) => [
  ['up', 1],
  ['metastore_build_info', 1],
  ['etcd_server_id', 1, { server_id: id }],
  ['etcd_server_has_leader', hasLeader],
  ['etcd_server_is_leader', 0],
  ['etcd_server_is_learner', 0],
  ['etcd_debugging_mvcc_current_revision', revision],
  ...peers.map((peer) => ['etcd_network_active_peers', 0, { Local: id, Remote: peer }]),
];
const sidecar = ({ coreUp = 1, ready = coreUp, free = 1e9, measured = seconds } = {}) => [
  ['up', 1],
  ['metastore_core_up', coreUp],
  ['metastore_sidecar_probe_success', ready, { probe: 'readiness' }],
  ['metastore_sidecar_probe_success', 1, { probe: 'liveness' }],
  ['metastore_sidecar_disk_free_bytes', free],
  ['metastore_sidecar_disk_measured_timestamp_seconds', measured],
];
const member = (id, peers, state) => [...core(id, peers, state), ...sidecar(state)];

// The series of one target. Each phase is [first age, last age, scrape]. A series that the next minute lacks becomes stale.
function target(labels, ...phases) {
  const all = new Map();
  for (const [first, last, scrape] of phases) {
    for (const [name, value, more] of scrape) {
      const key = JSON.stringify({ __name__: name, job: 'etcd-store', instance: labels.pod, ...labels, ...more });
      const values = all.get(key) ?? all.set(key, new Map()).get(key);
      for (let age = first; age >= last; age -= 1) values.set(age, typeof value === 'function' ? value(age) : value);
      if (last > 0 && !labels.isUnmarked) values.set(last - 1, STALE);
    }
  }
  return [...all].map(([key, values]) => {
    const { isUnmarked, ...rest } = JSON.parse(key);
    return { labels: rest, samples: [...values].map(([age, value]) => [seconds(age), value]) };
  });
}
const pod = (number, ...phases) => target({ pod: `store-${number}` }, ...phases);
const survivors = (peers = ['c']) => [pod(0, [70, 0, member('a', ['b', ...peers])]), pod(1, [70, 0, member('b', ['a', ...peers])])];
const third = member('c', ['a', 'b']);
const store = (...members) => Object.fromEntries(members.map((tiles, number) => [`store-${number}`, tiles]));
const ONE_LOST = store(SERVING, SERVING, UNREACHABLE);
const ALL_LOST = store(UNREACHABLE, UNREACHABLE, UNREACHABLE);
const NO_SIDECAR = { ...SERVING, Ready: 'gray no sidecar', Live: 'gray no sidecar', 'Disk is full in': 'gray no sidecar' };
const disk = (tile) => ({ ...SERVING, 'Disk is full in': tile });

// For each situation: its targets, the tiles of each member, and the pods that are selectable without having a tile.
const SITUATIONS = {
  'members that serve are green': [[...survivors(), pod(2, [70, 0, third])], store(SERVING, SERVING, SERVING)],
  'a member is red after the first failed scrape': [[...survivors(), pod(2, [70, 1, third], [0, 0, FAILED])], ONE_LOST],
  'a member that died before the time range is red': [[...survivors(), pod(2, [10 * DAY + 9, 10 * DAY, third], [70, 0, FAILED])], ONE_LOST],
  'a member that has never responded is red': [[...survivors(), pod(2, [70, 0, FAILED])], ONE_LOST],
  'a deleted pod is red': [[...survivors(), pod(2, [70, 10, third])], ONE_LOST],
  'a pod that was deleted before the time range is red': [[...survivors(), pod(2, [10 * DAY + 9, 10 * DAY, third])], ONE_LOST],
  'a deleted single member is red': [[pod(0, [70, 10, member('a')])], store(UNREACHABLE)],
  'a member that was scaled away has no tile': [
    [pod(0, [70, 11, member('a', ['b'])], [10, 0, member('a')]), pod(1, [70, 11, member('b', ['a'])], [10, 10, FAILED])],
    store(SERVING),
    ['store-1'],
  ],
  'a member whose label has changed has one tile': [
    [...survivors(), target({ pod: 'old-2' }, [70, 11, third]), pod(2, [10, 0, third])],
    store(SERVING, SERVING, SERVING),
    ['old-2'],
  ],
  'a pod with a new address has one tile, although the old address fails': [
    [pod(0, [70, 11, member('a')], [10, 0, FAILED]), target({ pod: 'store-0', instance: 'new' }, [5, 0, member('a')])],
    store(SERVING),
  ],
  'the new address of a pod counts, although the series of the old one are not yet stale': [
    [
      target({ pod: 'store-0', isUnmarked: true }, [70, 2, member('a', [], { ready: 0, hasLeader: 0, revision: 9, free: (age) => age })]),
      target({ pod: 'store-0', instance: 'new' }, [1, 0, member('a')]),
    ],
    store({ ...disk('green not filling'), 'Newest revision': 'blue 7' }),
  ],
  'all members are red if all are dead': [[0, 1, 2].map((n) => pod(n, [70, 11, member(`${n}`)], [10, 0, FAILED])), ALL_LOST],
  'all members are red if all died before the time range': [[0, 1, 2].map((n) => pod(n, [DAY + 9, DAY, member(`${n}`)], [70, 0, FAILED])), ALL_LOST],
  'all members are red if all pods were deleted': [[0, 1, 2].map((n) => pod(n, [70, 10, member(`${n}`)])), ALL_LOST],
  'a deleted store is red beside one that serves': [
    [pod(0, [70, 10, member('a')]), target({ pod: 'other-0', job: 'etcd-other' }, [70, 0, member('a')])],
    { 'store-0': UNREACHABLE, 'other-0': SERVING },
  ],
  'a dead core keeps no value': [[pod(0, [70, 11, member('a')], [10, 0, sidecar({ coreUp: 0 })])], store(CORE_DOWN)],
  'a hung core keeps no value, although the sidecar still has its metrics': [[pod(0, [70, 0, member('a', [], { coreUp: 0 })])], store(CORE_DOWN)],
  'a member without a leader is red': [
    [pod(0, [70, 0, member('a', [], { hasLeader: 0, ready: 0 })])],
    store({ ...SERVING, Ready: 'red no', 'Has a leader': 'red no', Role: 'red no leader' }),
  ],
  'a core without a sidecar is red only if it is dead': [
    [pod(0, [70, 0, core('a', ['b'])]), pod(1, [70, 11, core('b', ['a'])], [10, 0, FAILED])],
    store(NO_SIDECAR, UNREACHABLE),
  ],
  'other jobs, and other pods of the same job, are not members': [
    [
      pod(0, [70, 0, member('a')]),
      target({ pod: 'store-0', job: 'mesh' }, [70, 0, FAILED]),
      target({ pod: 'store-7', job: 'mesh' }, [70, 0, FAILED]),
      target({ pod: 'web-0' }, [70, 0, FAILED]),
      target({ pod: 'etcd-0', job: 'etcd' }, [70, 0, core('e').filter(([name]) => !name.startsWith('metastore_'))]),
    ],
    store(SERVING),
  ],
  'another job that reaches the pod of a dead member does not hide it': [
    [pod(0, [70, 11, member('a')], [10, 0, FAILED]), target({ pod: 'store-0', job: 'mesh' }, [70, 0, [['up', 1]]])],
    store(UNREACHABLE),
  ],
  'each disk shows its own forecast': [
    [
      pod(0, [70, 0, member('a', [], { free: (age) => 60 * (age + 100) })]),
      pod(1, [70, 0, member('b', [], { free: (age) => (age > 3 ? 60 * (age + 100) : 1e9) })]),
      pod(2, [70, 0, member('c', [], { free: NaN })]),
      pod(3, [70, 0, member('d', [], { measured: seconds(10) })]),
    ],
    store(disk('red (5999\\.9+\\d*|6000(\\.0+\\d*)?)'), disk('green not filling'), disk('orange not measured'), disk('orange not measured')),
  ],
};
const GONE = [pod(0, [DAY + 9, DAY, member('a')])];

// The panel recognizes by `metastore_leases` that a member's core is scraped.
const reporter = (...found) => [...member('a'), ['metastore_leases', 0], ...found.map((labels) => ['metastore_finding', 1, labels])];
const SLOW = { kind: 'slow_disk', member: 'store-2' };
const NO_FINDINGS = ['no findings : green 0'];
const UNKNOWN = ['unknown: no member reports findings : gray -1'];

// For each situation: its targets, and the tiles of the panel Findings.
const FINDINGS = {
  'a finding that every member reports has one tile': [
    [pod(0, [70, 0, reporter(SLOW, { kind: 'backup_failing' })]), pod(1, [70, 0, reporter(SLOW, { ...SLOW, member: 'store-1' })])],
    ['backup_failing : red 1', 'slow_disk store-1: red 1', 'slow_disk store-2: red 1'],
  ],
  'a sidecar reports a finding without its core': [
    [pod(0, [70, 0, [...sidecar({ coreUp: 0 }), ['metastore_finding', 1, { kind: 'core_down', member: 'store-0' }]]])],
    ['core_down store-0: red 1'],
  ],
  'a finding that has ended has no tile': [[pod(0, [70, 1, reporter(SLOW)], [0, 0, reporter()])], NO_FINDINGS],
  'one member that reports findings is enough': [[pod(0, [70, 0, reporter()]), pod(1, [70, 0, sidecar()])], NO_FINDINGS],
  'the findings are unknown if nothing is scraped': [[pod(0, [70, 1, reporter()], [0, 0, FAILED])], UNKNOWN],
  'the findings are unknown without a core': [[pod(0, [70, 0, sidecar()])], UNKNOWN],
  'the findings are unknown without a sidecar': [[pod(0, [70, 0, [...core('a'), ['metastore_leases', 0]]])], UNKNOWN],
};

// Each situation has a namespace of its own.
const within = (namespace, targets) => targets.flat().map(({ labels, samples }) => ({ labels: { ...labels, namespace }, samples }));
let place;
let prometheus;

before(async () => {
  place = mkdtempSync(join(tmpdir(), 'ms-dashboard-'));
  prometheus = await Prometheus.start(process.env.PROMETHEUS, place, new Map());
  await prometheus.write([...Object.entries({ ...SITUATIONS, ...FINDINGS }).flatMap(([name, [targets]]) => within(name, targets)), ...within('gone', GONE)]);
});

after(async () => {
  await prometheus?.stop();
  rmSync(place, { recursive: true, force: true });
});

for (const [name, [, expected, former = []]] of Object.entries(SITUATIONS)) {
  test(name, async () => {
    const { offered, shown } = await look(dashboard, prometheus, HOUR, { namespace: [name] });
    assert.deepEqual(differences(shown, expected), []);
    assert.ok(offered.namespace.includes(name));
    assert.deepEqual(offered.pod, [...Object.keys(expected), ...former].sort());
  });
}

for (const [name, [, expected]] of Object.entries(FINDINGS)) {
  test(name, async () => {
    const { findings } = await look(dashboard, prometheus, HOUR, { namespace: [name] });
    assert.deepEqual(findings, expected);
  });
}

test('a dead member is red if it alone is selected', async () => {
  const { shown } = await look(dashboard, prometheus, HOUR, { namespace: ['a pod that was deleted before the time range is red'], pod: ['store-2'] });
  assert.deepEqual(differences(shown, { 'store-2': UNREACHABLE }), []);
});

test('a time range in the past shows the members at its end', async () => {
  const { shown } = await look(dashboard, prometheus, { from: seconds(60), to: seconds(20) }, { namespace: ['a deleted pod is red'] });
  assert.deepEqual(differences(shown, store(SERVING, SERVING, SERVING)), []);
});

test('every panel is red if all pods were deleted before the time range', async () => {
  const { offered, shown } = await look(dashboard, prometheus, HOUR, { namespace: ['gone'] });
  assert.deepEqual([...new Set(Object.values(shown).flat())], ['red no member found']);
  assert.ok(offered.namespace.includes('gone'));
});
