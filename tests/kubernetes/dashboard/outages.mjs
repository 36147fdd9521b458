// Breaks three real members, and says what the tiles fail to show.
import { setTimeout as sleep } from 'node:timers/promises';

import { look } from './answers.mjs';
import { SCRAPE } from './prometheus.mjs';
import { CORE_DOWN, differences, SERVING, UNREACHABLE } from './tiles.mjs';

// A failure shows after one scrape and its timeout. The rest is for an election on a busy machine.
const DEADLINE_MS = 6 * SCRAPE * 1000;

export async function breakMembers(dashboard, prometheus, pods) {
  const names = [...pods.keys()];
  const [first, second, third] = pods.values();

  async function expect(situation, members) {
    const expected = Object.fromEntries(names.map((name, at) => [name, members[at]]));
    for (const deadline = Date.now() + DEADLINE_MS; ; await sleep(250)) {
      const to = Date.now() / 1000;
      const { shown } = await look(dashboard, prometheus, { from: to - 3600, to });
      const found = differences(shown, expected);
      if (found.length === 0 || Date.now() > deadline) return found.map((what) => `${situation}: ${what}`);
    }
  }

  const found = await expect('all members serve', [SERVING, SERVING, SERVING]);

  third.core.kill('SIGKILL');
  third.sidecar.kill('SIGKILL');
  found.push(...await expect('a host has lost power', [SERVING, SERVING, UNREACHABLE]));
  found.push(...await listedAsPeer(prometheus, names[2]));

  first.sidecar.kill('SIGSTOP');
  second.core.kill('SIGKILL');
  found.push(...await expect('a sidecar hangs, and a core is dead', [UNREACHABLE, CORE_DOWN, UNREACHABLE]));
  return found;
}

// The tiles rely on this to tell a pod whose target has vanished from a member that was removed.
async function listedAsPeer(prometheus, pod) {
  const now = Date.now() / 1000;
  const [{ labels }] = await prometheus.instant(`last_over_time(etcd_server_id{pod="${pod}"}[1h])`, now);
  const peers = await prometheus.instant(`etcd_network_active_peers{Remote="${labels.server_id}"}`, now);
  return peers.length === 2 ? [] : [`${peers.length} of 2 members list the dead member in etcd_network_active_peers`];
}
