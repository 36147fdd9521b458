// The body of a request of Prometheus' remote write protocol. Unlike a backfill, it can contain staleness markers.
//
// Pure.

// The value with which Prometheus ends a series when a scrape fails or a target vanishes.
export const STALE = Symbol('stale');
const STALE_BITS = 0x7ff0000000000002n;

// Each series is {labels, samples}, and each sample [seconds since 1970, value].
export function writeRequest(series) {
  return snappy(Buffer.concat(series.map(({ labels, samples }) => field(1, [
    ...Object.keys(labels).sort().map((name) => field(1, [field(1, [Buffer.from(name)]), field(2, [Buffer.from(labels[name])])])),
    ...samples.map(sample),
  ]))));
}

function sample([seconds, value]) {
  const bits = Buffer.alloc(8);
  if (value === STALE) bits.writeBigUInt64LE(STALE_BITS);
  else bits.writeDoubleLE(value);
  return field(2, [Buffer.from([(1 << 3) | 1]), bits, Buffer.from([2 << 3]), varint(seconds * 1000)]);
}

function field(number, parts) {
  const bytes = Buffer.concat(parts);
  return Buffer.concat([Buffer.from([(number << 3) | 2]), varint(bytes.length), bytes]);
}

// A single literal, whose length takes four bytes.
function snappy(bytes) {
  const tag = Buffer.from([63 << 2, 0, 0, 0, 0]);
  tag.writeUInt32LE(bytes.length - 1, 1);
  return Buffer.concat([varint(bytes.length), tag, bytes]);
}

function varint(number) {
  const bytes = [];
  for (; number > 127; number = Math.floor(number / 128)) bytes.push((number % 128) | 128);
  return Buffer.from([...bytes, number]);
}
