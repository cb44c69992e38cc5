// A small dynacache client for Node 18 or later, after docs/reference/protocol.md. It has no routing, TLS or
// compression, and rounds integers beyond 2^53. Copy this file and package.json, and run `npm install`.
//
//   const cache = new Client(["127.0.0.1:7400", "127.0.0.1:7401"], { credential: process.env.DYNACACHE_TOKEN });
//   await cache.set("user:7", { name: "Ada" }, { ttlMs: 60_000 });
//   console.log(await cache.get("user:7"));
//   cache.close();

import { createHash, randomBytes, timingSafeEqual } from "node:crypto";
import { connect } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { decode, encode } from "@msgpack/msgpack";
import { blake2b } from "@noble/hashes/blake2.js";

const HELLO = 20, PROOF = 22, GET = 32, SET = 33, DELETE = 34, INCREMENT = 36, CALL = 38, STAMP = 51;
const MISS = 65, ERROR = 68, TOPOLOGY = 71, TIME = 72;
const HASH_SET = 32, HASH_GET = 34, HASH_GET_ALL = 35, HASH_REMOVE = 40;
const MSGPACK = 0, RAW = 1, COMPRESSED = 128, TEXT_MEMBER = 3;
const DEFAULT_LEVEL = 0, QUORUM = 2; // Without routing, only a quorum read is sure to see our own writes.
const UNAVAILABLE = 30, NOT_READY = 35, CONNECTION_LOST = 52, AUTHENTICATION_FAILED = 73;
const TIMEOUT_MS = 2000, WAIT_MS = TIMEOUT_MS + 1000, ATTEMPTS = 6;
const EMPTY = Buffer.alloc(0);

export class CacheError extends Error {
  constructor(code, text, isBusy = false) {
    super(text);
    const within = (low, high) => low <= code && code <= high;
    const isRejected = within(10, 18) || within(70, 74) || within(107, 108);
    this.code = code;
    this.isBusy = isBusy;
    this.outcome = isRejected ? "rejected" : within(30, 38) ? "not run" : "unknown";
  }
}

/** Returns the token's id, and the functions that make each side's proof from its transcript. */
function prover(credential) {
  const sign = (key) => (transcript) => blake2b(transcript, { key, dkLen: 32 });
  if (!/^dct_[a-z2-7]{52}$/.test(credential)) {
    const prove = credential ? sign(blake2b(Buffer.from(credential), { dkLen: 32 })) : () => EMPTY;
    return { tokenId: null, acceptor: prove, initiator: prove };
  }
  const key = createHash("sha256").update(`dynacache token ${credential}`).digest();
  const verifier = createHash("sha256").update(key).digest();
  const initiator = (transcript) => sign(verifier)(transcript).map((byte, at) => byte ^ key[at]);
  return { tokenId: verifier.toString("hex", 0, 8), acceptor: sign(verifier), initiator };
}

/** Yields the messages of each frame. */
async function* messagesOf(socket) {
  let buffer = EMPTY;
  for await (const chunk of socket) {
    buffer = Buffer.concat([buffer, chunk]);
    while (buffer.length >= 4 && buffer.length >= 4 + buffer.readUInt32BE()) {
      const end = 4 + buffer.readUInt32BE();
      for (const message of decode(buffer.subarray(4, end))) {
        const [kind, rid, ...fields] = message;
        if (kind === ERROR && rid === 0) throw new CacheError(...fields);
        yield message;
      }
      buffer = buffer.subarray(end);
    }
  }
  throw new Error("the node closed the connection");
}

class Connection {
  pending = new Map();
  lastRid = 0;

  constructor(address, credential) {
    const [, host, port] = address.match(/^\[?(.+?)\]?:(\d+)$/);
    this.socket = connect({ host, port, noDelay: true });
    this.messages = messagesOf(this.socket);
    this.ready = this.inTime(this.handshake(prover(credential))).catch((error) => {
      this.socket.destroy();
      throw error.outcome === "rejected" ? error : new CacheError(UNAVAILABLE, `${address}: ${error.message}`);
    });
  }

  async handshake({ tokenId, acceptor, initiator }) {
    const offer = [1, 9, 0, EMPTY, "", randomBytes(32)]; // versions, role, cluster id, node id, nonce
    this.send([HELLO, "dynacache", ...offer, tokenId]);
    const [, version, clusterId, nodeId, nonce, proof, furtherProofs = []] = (await this.messages.next()).value;
    const transcript = (side) => encode(["dynacache", side, version, ...offer, clusterId, nodeId, nonce]);
    const expected = acceptor(transcript("acceptor"));
    if (![proof, ...furtherProofs].some((each) => each.length === expected.length && timingSafeEqual(each, expected))) {
      throw new CacheError(AUTHENTICATION_FAILED, "the node's proof does not match this credential");
    }
    this.send([PROOF, initiator(transcript("initiator"))]);
    this.receive((await this.messages.next()).value);
    this.readReplies();
  }

  async readReplies() {
    try {
      for await (const message of this.messages) this.receive(message);
    } catch (error) {
      const isOrderlyStop = error.code === NOT_READY; // Only then is it certain that the requests were not run.
      const failure = isOrderlyStop ? error : new CacheError(CONNECTION_LOST, error.message);
      for (const { reject } of this.pending.values()) reject(failure);
    }
  }

  receive([kind, rid, ...fields]) {
    if (kind === TOPOLOGY || kind === TIME) {
      this.clock = { nodeMs: fields[kind === TIME ? 0 : 2], ownMs: performance.now() };
    } else if (kind === ERROR) {
      this.pending.get(rid)?.reject(new CacheError(...fields));
    } else {
      this.pending.get(rid)?.resolve([kind, ...fields]);
    }
    this.pending.delete(rid);
  }

  send(...messages) {
    const body = encode(messages);
    const length = Buffer.alloc(4);
    length.writeUInt32BE(body.length);
    this.socket.write(Buffer.concat([length, body]));
  }

  /** Returns the reply without its rid. The stamp keeps a paused node from running a write that we have given up. */
  async request([kind, ...fields]) {
    await this.ready;
    if (this.socket.destroyed) throw new CacheError(UNAVAILABLE, "the connection is closed");
    const rid = ++this.lastRid;
    const elapsedMs = Math.round(performance.now() - this.clock.ownMs);
    this.send([STAMP, 0, this.clock.nodeMs + elapsedMs, elapsedMs > 60_000], [kind, rid, ...fields]);
    return this.inTime(new Promise((resolve, reject) => this.pending.set(rid, { resolve, reject })));
  }

  inTime(promise) {
    const timer = setTimeout(() => this.socket.destroy(new Error("the node does not answer")), WAIT_MS);
    return promise.finally(() => clearTimeout(timer));
  }
}

const unconditional = () => [0, 0, null, randomBytes(16)]; // flags, condition, context, operation id
const encodeValue = (value) => (value instanceof Uint8Array ? [RAW, value] : [MSGPACK, encode(value)]);
const encodeField = (name) => Buffer.concat([Buffer.of(TEXT_MEMBER), Buffer.from(name)]);
const decodeField = (field) => (field[0] === TEXT_MEMBER ? Buffer.from(field).toString("utf8", 1) : field);

function decodeValue(flags, payload) {
  if (flags & COMPRESSED) throw new Error("the value is compressed with Zstandard");
  return flags & RAW ? Buffer.from(payload) : decode(payload);
}

/** Calls may overlap. Await a write before the next one to its key, because a retry could reorder them. */
export class Client {
  #addresses; #credential; #prefix;
  #connections = [];
  #current = 0;
  #isClosed = false;

  /** `credential` is the cluster secret or a token. */
  constructor(addresses, { credential = "", namespace = "" } = {}) {
    this.#addresses = [...addresses];
    this.#credential = credential;
    this.#prefix = Buffer.concat([Buffer.of(0, namespace.length), Buffer.from(namespace)]);
  }

  /** Returns undefined for a miss. */
  async get(key) {
    const [kind, flags, payload] = await this.#request([GET, this.#key(key), QUORUM, TIMEOUT_MS], true);
    return kind === MISS ? undefined : decodeValue(flags, payload);
  }

  async set(key, value, { ttlMs = 0 } = {}) {
    const options = [DEFAULT_LEVEL, TIMEOUT_MS, ttlMs, ...unconditional()];
    await this.#request([SET, this.#key(key), ...encodeValue(value), ...options], true);
  }

  /** Returns whether the key existed. After a failover, false may also mean that the first attempt removed it. */
  delete(key) {
    return this.#result([DELETE, this.#key(key), DEFAULT_LEVEL, TIMEOUT_MS, ...unconditional()], true);
  }

  increment(key, delta = 1) {
    return this.#result([INCREMENT, this.#key(key), delta, DEFAULT_LEVEL, TIMEOUT_MS], false);
  }

  hash(key) {
    const read = (call, ...args) => this.#result([CALL, this.#key(key), call, args, QUORUM, TIMEOUT_MS], true);
    const write = (call, ...args) => this.#result([CALL, this.#key(key), call, args, DEFAULT_LEVEL, TIMEOUT_MS], false);
    return {
      set: (name, value) => write(HASH_SET, [encodeField(name), ...encodeValue(value)]),
      remove: (...names) => write(HASH_REMOVE, names.map(encodeField)),
      async get(name) {
        const [flags, payload] = await read(HASH_GET, [encodeField(name)]);
        return flags === null ? undefined : decodeValue(flags, payload);
      },
      async getAll() {
        const flat = await read(HASH_GET_ALL);
        const all = new Map();
        for (let at = 0; at < flat.length; at += 3) {
          all.set(decodeField(flat[at]), decodeValue(flat[at + 1], flat[at + 2]));
        }
        return all;
      },
    };
  }

  close() {
    this.#isClosed = true;
    for (const connection of this.#connections) connection?.socket.destroy();
  }

  #key(key) {
    const bytes = Buffer.from(key);
    const needsPrefix = this.#prefix.length > 2 || bytes[0] === 0 || bytes[0] === "{".charCodeAt(0);
    return needsPrefix ? Buffer.concat([this.#prefix, bytes]) : bytes;
  }

  async #result(message, isRepeatable) {
    const [, result] = await this.#request(message, isRepeatable);
    return result;
  }

  async #request(message, isRepeatable) {
    let unknown; // It outweighs a later error that says that nothing was changed.
    for (let attempt = 1; !this.#isClosed; attempt++) {
      const at = this.#current;
      if (!this.#connections[at] || this.#connections[at].socket.destroyed) {
        this.#connections[at] = new Connection(this.#addresses[at], this.#credential);
      }
      try {
        return await this.#connections[at].request(message);
      } catch (error) {
        if (error.outcome === "unknown") unknown ??= error;
        const mayPass = error.outcome === "not run" || error.outcome === "unknown";
        if (mayPass && !error.isBusy) this.#current = (at + 1) % this.#addresses.length;
        if (!mayPass || (unknown && !isRepeatable) || attempt === ATTEMPTS) throw unknown ?? error;
        await sleep(20 * 2 ** attempt * (0.5 + Math.random()));
      }
    }
    throw unknown ?? new Error("the client is closed");
  }
}
