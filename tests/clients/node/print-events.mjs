// The watcherProcess of ../go/stalled.go for npm's etcd3. The library alone resumes the watch.

import { createHash } from 'node:crypto';
import { Etcd3 } from 'etcd3';

const [hosts, prefix] = process.argv.slice(2);
process.stdin.on('end', () => process.exit()).resume();

const digest = (value) => createHash('sha256').update(value).digest('hex');
const watcher = await new Etcd3({ hosts }).watch().prefix(prefix).create();
watcher.on('put', (kv) => console.log(`event ${kv.mod_revision} ${kv.key} ${digest(kv.value)}`));
watcher.on('disconnected', (error) => console.log(`disconnected ${error.message}`));
watcher.on('error', (error) => console.log(`failed ${error.message}`));
console.log(`watching ${process.pid}`);
