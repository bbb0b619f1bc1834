// Types for the JSDoc annotations in assets/. The responses are described in ../openapi.json.

interface Overview {
  time_ms: number;
  me: number;
  health: { level: "ok" | "degraded" | "alarm"; summary: string; reason: string | null; next: string | null; findings: Finding[] };
  peers: Peer[];
  owners: number[][];
  change: { text: string; step: number; phases: string[]; owners: number[][] } | null;
  zones: { summary: string; zones: Zone[] } | null;
  latency: [bound: number | null, count: number][];
  disk_free_bytes: number | null;
  serial: { memory_bytes_max: number; databases: SerialDatabase[] } | null;
}

interface SerialSearch {
  db: number;
  prefix: Bytes;
}

type SerialCollection = "hash" | "set" | "zset" | "list" | "stream";

interface SerialKey {
  key: BytesJson;
  type: "string" | SerialCollection;
  length: number;
  ttl_ms: number | null;
}

/** The response of `/serial/keys` and `/serial/queues`. */
interface SerialKeyPage {
  keys: SerialKey[];
  cursor: number | null;
}

type SerialContents = { type: "string"; value: BytesJson } | { type: SerialCollection; value: (BytesJson | BytesJson[])[] };

/** The response of `/serial/value`. */
type SerialValuePage = SerialKey & SerialContents & { truncated: boolean; cursor: number | null };

interface SerialDatabase {
  db: number;
  keys: number;
  memory_bytes: number;
  blocked_clients: number;
  held_pops: number;
}

interface Finding {
  text: string;
  next: string;
}

interface Zone {
  label: string;
  members: number;
  up: number;
  round_trips_text: string;
  survives_loss: boolean;
  verdict: string;
}

interface Peer {
  name: string;
  address: string;
  member: string;
  zone: string;
  role: string;
  state: string;
  reason: string | null;
  pulls_done: number;
  pulls_total: number;
  status: PeerStatus | null;
}

interface PeerStatus {
  version: string;
  start: number;
  uptime_ms: number;
  keys: number;
  reads: number;
  writes: number;
  failed: number;
  transactions: number;
  transactions_failed: number;
  /** Requests in each bucket of `Overview.latency`. */
  latency: number[];
  syncs: number;
  sync_seconds: number;
  memory_held_bytes: number;
  memory_cache_bytes: number;
  memory_bytes_max: number;
  log_bytes: number;
  hints: { target: number; count: number; bytes: number }[];
}

/** The response of `/activity`. */
interface Activity extends Load {
  seconds: number;
  /** With an error, the rates are null. */
  peers: (Load & { name: string; error: string | null })[];
  keys: (Load & KeyInDatabase)[];
  tokens: (Load & { token: string })[];
  clients: (Load & { client: string })[];
  largest: (KeyInDatabase & { bytes: number })[];
  largest_complete: boolean;
  slow: SlowRequest[];
}

interface Load {
  requests_per_second: number;
  bytes_per_second: number;
}

/** `key` is the name within the database. */
interface KeyInDatabase {
  key: BytesJson;
  db: number;
  serial: boolean;
}

interface SlowRequest extends Omit<KeyInDatabase, "key"> {
  time_ms: number;
  peer: string;
  frontend: string;
  client: string;
  token: string;
  command: string;
  key: BytesJson | null;
  took_ms: number;
  batch: number;
}

/** The response of `/why`. */
interface Why {
  partition: number;
  replicas: Replica[];
  versions: Version[];
  more: number;
}

interface Replica {
  name: string;
  member: string;
  owner: boolean;
  held: { readable: boolean; versions: number; hint_targets: string[] } | null;
}

interface Version {
  version: string;
  path: string;
  kind: string;
  wall_ms: number;
  expiry_ms: number;
  held_by: string[];
  status: "shown" | "sibling_newest" | "sibling_older" | "expired" | "replaced";
}

/** A key, or the data of a value. */
type Bytes = Uint8Array<ArrayBuffer>;

/** Bytes in a batch: a string if they are UTF-8. */
type BytesJson = string | { base64: string };

/** A number, in its original spelling. */
interface RawNumber {
  readonly rawJSON: string;
}

type Json = null | boolean | string | RawNumber | Json[] | JsonObject;

interface JsonObject {
  [name: string]: Json;
}

interface JSON {
  rawJSON(text: string): RawNumber;
  isRawJSON(value: unknown): value is RawNumber;
}

/** A stored value. `type` is its content type, or empty. */
type Value =
  | { kind: "json" | "counter"; json: Json }
  | { kind: "set"; members: Bytes[] }
  | { kind: "bytes"; bytes: Bytes; type: string }
  | { kind: "object"; id: string; length: number; type: string };

interface Conflict {
  path: string;
  values: Value[];
}

/** The result of reading a key. A missing key has neither a value nor conflicts. */
interface Entry {
  key: Bytes;
  value: Value | null;
  conflicts: Conflict[];
  context: string;
  /** When its first part expires, by the browser's clock, in Unix milliseconds. */
  expiresAt: number | null;
}

/** The form of the key browser. Without an order or fields, those are empty. */
interface KeyQuery {
  conditions: string[];
  order: string;
  isReverse: boolean;
  fields: string;
}

/** What a page or a count of `/keys` says about its filter. */
interface Findings {
  /** Why no value could match. */
  note?: string;
  index?: "ready" | "building" | "refused";
}

/** A page of `/keys`. A row has an entry if the request has named fields. */
interface KeyPage extends Findings {
  rows: { key: Bytes; entry?: Entry }[];
  next: string | null;
}

/** The response of `/keys?count`. It has either the count, or a part of it and the URL that goes on. */
type KeyCount = Findings & ({ count: number } | { at_least: number; next: string });

/** What a token allows. Without prefixes, it covers all keys. */
interface Grant {
  mayWrite: boolean;
  prefixes: Bytes[];
}

/** A peer's place and appearance on the ring. */
interface PeerNode {
  peer: Peer;
  /** Clockwise from the top, as a fraction of the circle. */
  turn: number;
  x: number;
  y: number;
  radius: number;
  color: string;
  /** A label that fits inside the node. */
  tag: string;
}

/** A short text beside a node. `tone` is a CSS class. */
interface Badge {
  text: string;
  tone: string;
}

/** A key's partition, and a badge for each replica by member id. */
interface KeyMarks {
  partition: number;
  badges: Map<string, Badge>;
}

/** A replica that changes hands, with positions in `Overview.peers`. `from` is missing if the partition only gains an owner. */
interface Move {
  partition: number;
  from: number | undefined;
  to: number;
}

interface Window {
  showSaveFilePicker?(options: { suggestedName: string }): Promise<FileSystemFileHandle>;
}

/** A value that the user has typed. `type` is its content type, or empty. */
type Content = { json: Json } | { bytes: Bytes; type: string };

/** When a write expires: after some seconds, never, or when the value that it replaces would have. */
type Ttl = number | "never" | "keep";
